"""Holds a lock with the commands of `kvstore`, for a program without `shoal.DriverCoordinator`.

    python lock_holder.py

Submit `holder.command` about every `ttl / 8` seconds, one request at a time, and pass each result
to `handle`. Ignore failed requests. The commands alternate, so the session is renewed every
`ttl / 4`, and the rules of docs/reference/locks.md for choosing a `ttl` apply.

Check `token` before each step of the work, and send it with each write. A different token means
that the lock was lost in between. During an outage, `token` keeps returning the token until the
deadline, when it is too late for another job. So begin a job only if you have the token, and
`holder.deadline - now` covers the job.

To release the lock, discard the holder and submit `Unlock`, which skips the lock delay.
"""

from argparse import ArgumentParser, RawTextHelpFormatter

import kvstore as kv


class Holder:
    """Chooses the commands that acquire and keep one lock. Times are in seconds."""

    def __init__(self, key: str, ttl: float) -> None:
        self.key, self.ttl = key, ttl
        self.open = kv.SessionOpen(ttl=kv.seconds(ttl), lock_delay=kv.seconds(ttl / 4))
        self.command: kv.Command = self.open
        self.fencing: int | None = None

    def token(self, now: float) -> int | None:
        """Return the fencing token, or None if the lock may not be held."""
        return self.fencing if self.fencing and now < self.deadline else None

    def handle(self, result: kv.Result, sent: float) -> None:
        """Take the result of `self.command`, which was submitted at the time `sent`."""
        match result:
            case kv.SessionOk():
                self.session, self.deadline = result.session.id, sent + self.ttl
                self.command = kv.Lock(self.key, self.session)
            case kv.RenewOk(missing=()):
                self.deadline = sent + self.ttl
                self.command = kv.Lock(self.key, self.session)
            case kv.LockOk() | kv.Held() | kv.Delayed():
                self.fencing = result.fencing.revision if isinstance(result, kv.LockOk) else None
                self.command = kv.SessionRenew((self.session,))
            case kv.RenewOk() | kv.NoSession():  # The session has ended.
                self.command, self.fencing = self.open, None
            case _:
                raise RuntimeError(result)


if __name__ == "__main__":
    ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter).parse_args()
    store, holder = kv.Store(), Holder("job", ttl=8)
    for now in range(1, 5):
        holder.handle(store.apply(holder.command, now=kv.seconds(now)).result, sent=now)
    print("token:", holder.token(5))
    print("token after 8 s without a renewal:", holder.token(11))
