"""`shoal serve` with a replicated object. It exits when its standard input closes."""

from __future__ import annotations

import logging
import os
import sys
import threading
from dataclasses import dataclass

import shoal
from shoal.base.process.run import run
from shoal.runtime.command import serve
from shoal.runtime.process.garbage import collect_less_often, return_large_blocks


@dataclass
class Ledger:
    balance: int = 0

    @shoal.writes
    def add(self, amount: int) -> int:
        self.balance += amount
        return self.balance


def main(name, directory, bind, page, expect, *seeds):
    def exit_with_parent():
        os.read(0, 1)
        os._exit(1)

    threading.Thread(target=exit_with_parent, daemon=True).start()
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    collect_less_often()
    return_large_blocks()
    options = {"bind": bind, "join": seeds, "expect": int(expect), "replicated": {"ledger": Ledger}}
    node = shoal.Node(name, directory=directory, **options)
    return run(serve.serve(node, ("127.0.0.1", int(page))))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
