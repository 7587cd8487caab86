"""Remove the parentheses that do not change the meaning of a statement. Pure.

PostgreSQL does not write again the same parentheses that it has read from a dump.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field

OPERATOR = re.compile(r"and|or|not|[-+*/<>=~!@#%^&|`?]+")


@dataclass
class _Group:
    """What stands between two parentheses, whose positions among the words are given."""

    opening: int
    closing: int = -1
    # The operators of the inner groups are not counted here.
    operators: set[str] = field(default_factory=set)
    inner: list[_Group] = field(default_factory=list)

    def is_redundant_in(self, outer: _Group) -> bool:
        """Tell whether this group has no operator, or is an AND in an AND or an OR in an OR."""
        if not self.operators:
            return True
        return self.operators == outer.operators and self.operators in ({"and"}, {"or"})


def without_redundant(words: list[str]) -> list[str]:
    """Return the words of a statement, without its redundant parentheses."""
    redundant: set[int] = set()
    # The whole statement is a group too, which one more parenthesis closes.
    open_groups = [_Group(opening=-1)]
    for position, word in enumerate([*words, ")"]):
        if word == "(":
            open_groups.append(_Group(opening=position))
        elif word == ")" and open_groups:
            group = open_groups.pop()
            group.closing = position
            for inner in group.inner:
                if inner.is_redundant_in(group):
                    redundant |= {inner.opening, inner.closing}
            if open_groups:
                open_groups[-1].inner.append(group)
        elif open_groups and OPERATOR.fullmatch(word):
            open_groups[-1].operators.add(word)
    return [word for position, word in enumerate(words) if position not in redundant]
