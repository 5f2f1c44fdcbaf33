"""Reading histories from Jepsen and Porcupine logs."""

from __future__ import annotations

import gzip
import io
import re
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.testing import (
    UNKNOWN,
    Append,
    CompareAndSet,
    LogError,
    Operation,
    Read,
    Registers,
    Verdict,
    Write,
    check,
    jepsen,
    read_jepsen_log,
)

# A register of which an acknowledged write is lost for process 0, in the form of Jepsen 0.0.
LOG = """\
INFO  jepsen.util - 0\t:invoke\t:read\tnil
INFO  jepsen.util - 1\t:invoke\t:write\t2
INFO  jepsen.util - 0\t:ok\t:read\tnil
INFO  jepsen.util - 1\t:ok\t:write\t2
INFO  jepsen.util - 2\t:invoke\t:cas\t[3 0]
INFO  jepsen.core - :nemesis\t:info\t:start\tnil
INFO  jepsen.util - 2\t:fail\t:cas\t[3 0]
INFO  jepsen.util - 2\t:invoke\t:cas\t[2 4]
INFO  jepsen.util - 3\t:invoke\t:write\t1
INFO  jepsen.util - 2\t:ok\t:cas\t[2 4]
INFO  jepsen.util - 3\t:info\t:write\t:timed-out
INFO  jepsen.util - 0\t:invoke\t:read\tnil
INFO  jepsen.util - 1\t:invoke\t:read\tnil
INFO  jepsen.util - 1\t:fail\t:read\t:timed-out
INFO  jepsen.util - 0\t:ok\t:read\t2
INFO  jepsen.util - 1\t:invoke\t:cas\t[4 1]
"""


def fields(log: str | bytes) -> list[tuple[Any, ...]]:
    return [
        (each.client, each.input, each.called, each.returned, each.output)
        for each in read_jepsen_log(log)
    ]


def test_a_log_is_read_with_line_numbers_for_times() -> None:
    assert read_jepsen_log(LOG) == (
        Operation(0, Read(), 1, 3, None),
        Operation(1, Write(2), 2, 4, None),
        Operation(2, CompareAndSet(3, 0), 5, 7, False),
        Operation(2, CompareAndSet(2, 4), 8, 10, True),
        Operation(3, Write(1), 9),
        Operation(0, Read(), 12, 15, 2),
        Operation(1, CompareAndSet(4, 1), 16),
    )


def test_a_parsed_history_can_be_checked() -> None:
    report = check(Registers(), read_jepsen_log(LOG))

    assert report.verdict is Verdict.ILLEGAL
    (window,) = [part.window for part in report.parts]
    assert window is not None
    assert (window.begin, window.end) == (12, 15)
    assert set(window.states) == {4, 1}


def test_strings_bytes_lines_and_files_parse_identically() -> None:
    expected = read_jepsen_log(LOG)

    assert read_jepsen_log(LOG.encode()) == expected
    assert read_jepsen_log(LOG.splitlines()) == expected
    assert read_jepsen_log(LOG.encode().splitlines()) == expected
    assert read_jepsen_log(io.StringIO(LOG)) == expected
    assert read_jepsen_log(io.BytesIO(LOG.replace("\n", "\r\n").encode())) == expected


# The same history as people have it: bob reads 2 though only 1 was ever written.
EDN = """\
{:type :invoke, :f :write, :value 1, :process 0, :time 1000, :index 0}
{:type :ok, :f :write, :value 1, :process 0, :time 2000, :index 1}
{:type :info, :f :start, :value nil, :process :nemesis, :time 2500, :index 2}
{:type :invoke, :f :read, :value nil, :process 1, :time 3000, :index 3}
{:type :ok, :f :read, :value 2, :process 1, :time 4000, :index 4}
"""
FORMS = {
    "history.edn": EDN,
    "process first": re.sub(r"\{(.*), (:process \S+), .*}", r"{\2, \1}", EDN),
    "one vector": f"[{EDN}]",
    "one list": f"({EDN})",
    "records": EDN.replace("{", "#jepsen.history.Op{"),
    "many lines each": EDN.replace(", ", ",\n "),
    "no commas": EDN.replace(",", ""),
    "comments": f"; of Tuesday\n{EDN}; the end",
    "left out": EDN + "#_{:type :ok, :f :read, :value 3, :process 9}",
    "with errors": EDN.replace(
        ":index 3", ':error #error{:via [#object[a.B 0x5f "x"]]}, :exception {:a #{1 \\a}}'
    ),
    "history.txt": "0\t:invoke\t:write\t1\n0\t:ok\t:write\t1\n"
    ":nemesis\t:info\t:start\tnil\n1\t:invoke\t:read\tnil\n1\t:ok\t:read\t2\n",
    "commas": "0, :invoke, :write, 1\n0, :ok, :write, 1\n"
    "\n1, :invoke, :read, nil\n1, :ok, :read, 2",
}


@pytest.mark.parametrize("text", FORMS.values(), ids=FORMS)
def test_every_form_of_a_history_is_read(text: str) -> None:
    assert [each[:2] + each[4:] for each in fields(text)] == [(0, Write(1), None), (1, Read(), 2)]
    assert check(Registers(), read_jepsen_log(text)).verdict is Verdict.ILLEGAL


@pytest.mark.parametrize("text", [LOG, EDN], ids=["log", "edn"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_every_way_to_save_a_history_is_read(text: str, end: str, encoding: str) -> None:
    data = text.replace("\n", end).encode(encoding)

    assert read_jepsen_log(data) == read_jepsen_log(text)
    assert read_jepsen_log(io.BytesIO(data)) == read_jepsen_log(text)


def test_lines_of_bytes_and_of_text_may_be_mixed() -> None:
    assert read_jepsen_log(["0 :invoke :write 1", b"0 :ok :write 1"]) == (
        Operation(0, Write(1), 1, 2, None),
    )


def test_key_value_logs_of_porcupine_are_read() -> None:
    log = """\
{:process 0, :type :invoke, :f :get, :key "a", :value nil}
{:process 1, :type :invoke, :f :append, :key "a", :value "x 1 \\"0\\" y"}
{:process 0, :type :ok, :f :get, :key "a", :value ""}
{:process 1, :type :ok, :f :append, :key "a", :value "x 1 \\"0\\" y"}
{:process 2, :type :invoke, :f :put, :key "b", :value "z"}
{:process 0, :type :invoke, :f :get, :key "a", :value nil}
{:process 0, :type :ok, :f :get, :key "a", :value "%s"}
"""
    right = read_jepsen_log(log % 'x 1 \\"0\\" y')

    assert [each.input for each in right] == [
        Read("a"), Append('x 1 "0" y', "a"), Write("z", "b"), Read("a")
    ]  # fmt: skip
    assert check(Registers(""), right).verdict is Verdict.LEGAL
    assert check(Registers(""), read_jepsen_log(log % "")).verdict is Verdict.ILLEGAL


def test_maelstroms_compare_and_set_reports_why_it_failed() -> None:
    log = """\
{:type :invoke, :f :cas, :value [4 [1 2]], :process 0}
{:type :fail, :f :cas, :value [4 [1 2]], :process 0, :error [:precondition-failed "it is 3"]}
{:type :invoke, :f :cas, :value [4 [1 2]], :process 0}
{:type :fail, :f :cas, :value [4 [1 2]], :process 0}
"""
    assert fields(log) == [(0, CompareAndSet(1, 2, 4), 3, 4, False)]


@pytest.mark.parametrize(
    ("text", "line", "reason"),
    [
        ("", 1, "the history is empty"),
        ("\n \n", 1, "the history is empty"),
        ("[]", 1, "the history contains no step such as"),
        ("garbage", 1, "the history contains no step such as '4 :invoke :write 3'; the text"),
        ("store/latest/history.txt", 1, "the history contains no step such as"),
        ("JEPSEN\0\0", 1, "this is Jepsen's binary store: read history.edn in the same directory"),
        ("0 invoke :write 1\n0 ok :write 1", 1, "the history contains no step such as"),
        ("0 :invoke :write 1\n0 ok :write 1", 2, "expected a step such as '4 :invoke :write 3'"),
        ("0 invoke :write 1\n0 :invoke :write 1", 1, "expected a step"),
        (EDN + "{:valid? true}", 6, "a step needs a numeric :process"),
        (EDN + "{:process 1.5}", 6, "a step needs a numeric :process"),
        (EDN + "{:process 1, :type :done}", 6, "a step needs a :type, one of :invoke, :ok"),
        (EDN + "{:process 1, :type :ok, :f nil}", 6, "a step needs an :f, such as :read"),
        (EDN + "{:process 1, :type", 6, "'{:process 1, :type' is not closed"),
        (EDN + "{:process 1, :type}", 6, "a map has a key without a value"),
        (EDN + "5", 6, "'5' is not a map"),
        (EDN + "]", 6, "']' is not a map"),
        ("[" + EDN, 6, "the input ends before the closing ']'"),
        (EDN.replace(":value nil", ":value #{}"), 4, "invalid value for :read: 'a map, a set"),
        (EDN.replace(":f :read", ":f :txn"), 4, "the register model has no operation :txn"),
    ],
)  # fmt: skip
def test_invalid_history_is_refused_with_line_and_reason(text: str, line: int, reason: str) -> None:
    with pytest.raises(LogError) as caught:
        read_jepsen_log(text)

    assert caught.value.line == line
    assert caught.value.reason.startswith(reason)


def test_a_file_that_is_not_utf_8_is_refused() -> None:
    with pytest.raises(LogError, match="line 1: 'utf-8' codec can't decode"):
        read_jepsen_log(gzip.compress(LOG.encode()))
    with pytest.raises(LogError, match="line 1: the file has zero bytes, as in UTF-16"):
        read_jepsen_log(LOG.encode("utf-16-le"))


@pytest.mark.parametrize(
    "prefix",
    [
        "",
        "INFO  jepsen.util - ",
        "2021-03-04 05:06:07,890{GMT}\tINFO\t[jepsen worker 0] jepsen.util: ",
        "   ",
    ],
)
def test_text_before_the_process_number_is_skipped(prefix: str) -> None:
    log = f"{prefix}7 :invoke :write 3\n{prefix}7\t:ok\t:write\t3\n"

    assert fields(log) == [(7, Write(3), 1, 2, None)]


def test_lines_without_an_operation_are_skipped() -> None:
    log = ":nemesis :info :kill nil\n\nreading 5 :values\nsome text 3 :invoked\n0 :invoke :read nil"

    assert fields(log) == [(0, Read(), 5, None, UNKNOWN)]


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("5", 5),
        ("-5", -5),
        ("nil", None),
        ("true", True),
        ("false", False),
        (":red", ":red"),
        ('"a b"', "a b"),
        ('"5"', "5"),
    ],
)
def test_a_register_holds_numbers_words_and_texts(text: str, value: object) -> None:
    assert fields(f"0 :invoke :write {text}")[0][1] == Write(value)


def test_registers_of_several_keys_are_distinguished() -> None:
    log = """\
        0 :invoke :write [7 3]
        1 :invoke :read [7 nil]
        2 :invoke :cas [8 [3 4]]
        3 :invoke :cas [8, [3, 5]]
        0 :ok :write [7 3]
        1 :ok :read [7 3]
        2 :ok :cas [8 [3 4]]
        3 :fail :cas [8 [3 5]]
        """

    assert fields(log) == [
        (0, Write(3, 7), 1, 5, None),
        (1, Read(7), 2, 6, 3),
        (2, CompareAndSet(3, 4, 8), 3, 7, True),
        (3, CompareAndSet(3, 5, 8), 4, 8, False),
    ]


@pytest.mark.parametrize(
    "failure",
    [
        ":fail :cas :timed-out",
        ":fail :cas [1 2] :timed-out",
        ":fail :cas [3 4]",
        ":fail :cas nil",
        ":fail :cas",
        ":fail :cas {:broken",
        ":fail :cas [1 2",
    ],
)
def test_a_compare_and_set_that_failed_for_a_reason_observed_nothing(failure: str) -> None:
    assert fields(f"0 :invoke :cas [1 2]\n0 {failure}") == []


@pytest.mark.parametrize("request_", [":write 1", ":read nil"])
def test_other_failed_operations_are_omitted(request_: str) -> None:
    assert fields(f"0 :invoke {request_}\n0 :fail {request_}") == []


def test_the_answer_to_a_write_need_not_be_a_value() -> None:
    assert fields("0 :invoke :write 1\n0 :ok :write {:version 5}") == [(0, Write(1), 1, 2, None)]


def test_a_process_may_continue_after_any_end_of_its_operation() -> None:
    log = "".join(f"0 :invoke :write 1\n0 :{end} :write 1\n" for end in ("ok", "fail", "info"))

    assert [each[2:4] for each in fields(log)] == [(1, 2), (5, None)]


@pytest.mark.parametrize(
    ("log", "line", "reason"),
    [
        (
            "0 :invoke :read nil\n0 :invoke :read nil",
            2,
            "process 0 invokes an operation before its previous operation has completed",
        ),
        ("0 :ok :read 3", 1, "process 0 has no :read open"),
        (
            "0 :invoke :read nil\n0 :ok :write 3",
            2,
            "process 0 has no :write open",
        ),
        (
            "0 :invoke :read nil\n0 :ok :read 3\n0 :ok :read 3",
            3,
            "process 0 has no :read open",
        ),
        ("0 :invoke :enqueue 3", 1, "the register model has no operation :enqueue"),
        ("0 :invoke :write", 1, "invalid value for :write: ''"),
        ("0 :invoke :write 1x", 1, "invalid value for :write: '1x'"),
        ("0 :invoke :write [1 2 3]", 1, "invalid value for :write: '[1 2 3]'"),
        ("0 :invoke :write [1 2", 1, "invalid value for :write: '[1 2'"),
        ("0 :invoke :write [[[1]]]", 1, "invalid value for :write: '[[[1]]]'"),
        ("0 :invoke :write [[1 2] 3]", 1, "invalid value for :write: '[[1 2] 3]'"),
        ("0 :invoke :write {1 2}", 1, "invalid value for :write: '{1 2}'"),
        ("0 :invoke :write " + "9" * 41, 1, f"invalid value for :write: {'9' * 40!r}"),
        ("0 :invoke :cas 3", 1, "invalid value for :cas: '3'"),
        ("0 :invoke :cas [1]", 1, "invalid value for :cas: '[1]'"),
        ("0 :invoke :read nil\n0 :ok :read", 2, "invalid value for :read: ''"),
        (
            "0 :invoke :read [1 nil]\n0 :ok :read [2 5]",
            2,
            "the response is for a different key than the invocation",
        ),
        ("0 :invoke :write " + "9" * 1001, 1, "the value has more than 1000 characters"),
    ],
)
def test_an_invalid_line_is_rejected_with_its_line_number(log: str, line: int, reason: str) -> None:
    with pytest.raises(LogError) as caught:
        read_jepsen_log(log)

    assert (caught.value.line, caught.value.reason) == (line, reason)
    assert str(caught.value) == f"line {line}: {reason}"


def test_a_log_holds_a_bounded_number_of_operations(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jepsen, "OPERATIONS_MAX", 2)
    lines = [f"{process} :invoke :read nil" for process in range(3)]

    assert len(read_jepsen_log(lines[:2])) == 2
    with pytest.raises(LogError, match="line 3: the history has more than 2 operations"):
        read_jepsen_log(lines)


TOKENS = st.sampled_from(
    [
        "0", "1", "9" * 30, ":invoke", ":ok", ":fail", ":info", ":read", ":write", ":cas", "nil",
        "[", "]", "[1 2]", "[1 [2 3]]", '"', "\\", "\n", "\t", " ", "[[[[", "é", "\u0661", "{", ",",
        "{:process 0 :type :invoke :f :read", "}", ":value", "#_", "#", ";", "#{", "(", ")",
    ]
)  # fmt: skip


@given(st.one_of(st.binary(max_size=200), st.lists(TOKENS, max_size=40).map(" ".join)))
def test_any_text_is_read_or_refused_by_line(log: str | bytes) -> None:
    with suppress(LogError):
        assert all(each.called >= 1 for each in read_jepsen_log(log))
