"""Fuzz tests for all code that parses untrusted input: no unexpected exception or excessive cost.

    python -m tests.fuzz                          list the targets
    python -m tests.fuzz TARGET SECONDS           run one target, with `atheris` if installed
    python -m tests.fuzz all 30 --jobs 2          run all targets, as CI does

Without `atheris`, `--seed` reproduces a run. A failure is printed with the inputs that caused it.
"""
