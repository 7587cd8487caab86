"""Draw the steps of a site's life, or read them from a list, and play them.

A step is one line: its number, its kind, its arguments, and perhaps an interruption. In
``7 restore 3 SIGKILL@2``, the cluster goes back to the instant after step 3, and the command is
killed when it begins its second part.
"""

import json
import random
import re
import signal
from collections import Counter
from datetime import UTC, datetime

from tests.life import _checks, _equipment_steps  # noqa: F401  # it registers its steps
from tests.life._absence_steps import choices
from tests.life._model import APP, Model
from tests.life._site import Interruption
from tests.life._steps import KINDS

LINE = re.compile(r"(\d+) (\w+) ?(.*?)(?: ?(SIGINT|SIGKILL)@(\d+))?")
INTERRUPTED_SHARE = 0.25
# These multiply the weight of a kind that was never played, or never after the previous one.
NEW_KIND, NEW_PAIR = 4, 10


class Life:
    """A site, its model, and the file that counts the pairs of steps played by every run."""

    def __init__(self, site, pairs_file):
        self.site, self.model, self.pairs_file = site, Model(), pairs_file
        self.pairs = Counter(json.loads(pairs_file.read_text()) if pairs_file.exists() else {})
        self.played, self.previous = [], "first_start"
        self.model.give(APP, site.cluster.settings.app_password.reveal())
        self._write("0")

    def draw(self, seed, count):
        """Yield steps, each of which is possible once the previous one has been played."""
        chance = random.Random(seed)  # noqa: S311  # a seed must give the same steps
        for number in range(1, count):
            kinds = [name for name in KINDS if choices(name, self.model)]
            if number == count // 4:  # every life has a loss, unless an upgrade is in progress
                loss = "lose_node" if seed % 2 else "lose_site"
                kinds = [loss] if loss in kinds else kinds
            [name] = chance.choices(kinds, [*map(self._weight, kinds)])
            words = [str(number), name, chance.choice(choices(name, self.model))]
            if chance.random() < INTERRUPTED_SHARE:
                most = chance.choice((2, 4, 14))
                words.append(f"{chance.choice(('SIGINT', 'SIGKILL'))}@{chance.randint(1, most)}")
            yield " ".join(filter(None, words))
        if self.model.away:
            yield f"{count} bring_back"
            count += 1
        yield f"{count} total_loss latest-vault"

    def _weight(self, name):
        weight = KINDS[name].weight
        if not any(pair.endswith(f" {name}") for pair in self.pairs):
            weight *= NEW_KIND
        if f"{self.previous} {name}" not in self.pairs:
            weight *= NEW_PAIR
        return weight

    def play(self, lines):
        """Play steps, and print their list at the end, whatever happens."""
        try:
            for line in lines:
                self._play(line.strip())
        finally:
            print(f"\nTo replay: CITADELLE_LIFE_STEPS='{'; '.join(self.played)}'")
            print(f"{len(self.pairs)} distinct pairs of steps were played in this folder so far.")

    def _play(self, line):
        number, name, arguments, sent, nth = LINE.fullmatch(line).groups()
        assert arguments in choices(name, self.model), f"{line}: needs an earlier step"
        print(line, flush=True)
        self.played.append(line)
        self.site.interruption = Interruption(signal.Signals[sent], int(nth)) if sent else None
        self.model.vault_outdated = None
        found = KINDS[name].play(self.site, self.model, *arguments.split()) or []
        found += _checks.differences(self.site, self.model)
        assert not found, "\n".join([f"After {line}:", *found])
        self._write(number)
        self.pairs[f"{self.previous} {name}"] += 1
        self.pairs_file.write_text(json.dumps(self.pairs, indent=1, sort_keys=True))
        self.previous = name

    def _write(self, number):
        _checks.write_row(self.site, self.model, int(number))
        if not self.model.before_upgrade:
            self.model.instants[number] = self.model.instant(datetime.now(UTC).isoformat(" "))
