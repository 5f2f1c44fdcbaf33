"""Errors keep their details when they are copied, and describe the operating system's errors."""

import errno
import os
import pickle

import pytest

from shoal.errors import CannotJoin, NameTaken, again, describe_os_error


@pytest.mark.parametrize(("reason", "text"), [("left", "left before"), ("refused", "no cluster")])
def test_a_pickled_error_keeps_its_message_and_attributes(reason, text):
    error = CannotJoin({"a:1": reason})
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), str(copy), copy.reasons) == (CannotJoin, str(error), {"a:1": reason})
    assert text in str(copy)


def test_a_repeated_error_keeps_its_cause_but_not_its_traceback():
    cause = KeyError()
    with pytest.raises(NameTaken) as caught:
        raise NameTaken("taken") from cause
    copy = again(caught.value)
    assert (type(copy), str(copy), copy.__cause__) == (NameTaken, "taken", cause)
    assert copy.__traceback__ is None


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (TimeoutError(), "no answer"),
        (EOFError(), "EOFError"),
        (OSError(errno.ENOENT, "Not there", "file"), "Not there"),
        (OSError(errno.EADDRINUSE, "while attempting to bind"), os.strerror(errno.EADDRINUSE)),
        (OSError(10061, "No connection could be made"), "Connection refused"),
    ],
)
def test_an_error_is_described_briefly(error, text):
    assert describe_os_error(error) == text
