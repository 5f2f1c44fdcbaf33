"""The errors raised by calls to replicated objects, the Python objects that Raft replicates."""

from __future__ import annotations

from shoal.errors import Refused, ShoalError


class NotDeployed(Refused):
    """The call was not executed, typically because a server lacks the class or the method.

    The message gives the reason. For example, a server's version of the method may not accept the
    arguments.
    """


class MethodFailed(ShoalError):
    """A replicated method raised an exception that cannot be passed on to the caller.

    The caller receives built-in exceptions, and exceptions of the classes that the method's
    decorator lists in `raises=`. A subclass of a listed class arrives as that listed class.
    `MethodFailed` replaces any other exception. `MethodFailed` also replaces an exception that
    cannot be raised again in the caller, such as `StopIteration` or `SystemExit`. A result that
    does not match the method's return annotation causes this error too. In all these cases the
    method has run, and its changes to the object are not rolled back.

    Attributes:
        type_name: The qualified name of the original exception's class.
        message: The original exception's message.
    """

    def __init__(self, type_name: str, message: str) -> None:
        super().__init__(type_name, message)
        self.type_name = type_name
        self.message = message

    def __str__(self) -> str:
        return f"{self.type_name}: {self.message}"
