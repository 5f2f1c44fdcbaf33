"""The list of programs, and the Hypothesis test that most of them share."""

from hypothesis import HealthCheck, Phase, given, seed, settings

from raft.testing.strategies import scenarios

#: The test of each program: a function of the class and a seed.
CORRECT, BUGS = {}, {}
SOURCES = {}


def correct(test):
    def register(kind):
        CORRECT[kind] = test
        return kind

    return register


def bug(source=""):
    def register(kind):
        BUGS[kind], SOURCES[kind] = CORRECT[kind.__base__], source
        return kind

    return register


def for_scenarios(*uses):
    """Turn `body(kind, scenario)` into a test with Hypothesis's default number of examples."""

    def decorate(body):
        def test(kind, number, examples=100):
            @seed(number)
            @settings(
                max_examples=examples,
                deadline=None,
                database=None,
                phases=[Phase.generate],
                report_multiple_bugs=False,
                suppress_health_check=[HealthCheck.too_slow],
            )
            @given(scenarios(*uses))
            def run(scenario):
                body(kind, scenario)

            run()

        return test

    return decorate
