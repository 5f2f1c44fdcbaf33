"""Two editions of one replicated class."""

from dataclasses import dataclass, field

import shoal


@dataclass
class Old:
    sales: dict[str, int] = field(default_factory=dict)

    @shoal.writes
    def sell(self, order: str) -> int:
        self.sales[order] = self.sales.get(order, 0) + 1
        return 1

    @shoal.writes
    def ping(self) -> None:
        pass

    @shoal.reads
    def all(self) -> dict[str, int]:
        return self.sales


@dataclass
class Edited(Old):
    @shoal.writes
    def sell(self, order: str) -> int:
        self.sales[order] = self.sales.get(order, 0) + 2
        return 2
