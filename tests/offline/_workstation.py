"""Play an operator who types the commands of docs/production.md on a test server, as root."""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass, field

from citadelle.base.workspace import ROOT
from tests.machines._server import Server

PAGE = ROOT / "docs" / "production.md"
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
KEY_PASSPHRASE = "la phrase de la clé SSH"
# OpenSSH asks this program what it would ask on a terminal.
ASKPASS = f"""\
#!/bin/sh
case $1 in *fingerprint*) echo yes ;; *) echo {shlex.quote(KEY_PASSPHRASE)} ;; esac
"""
# Each line runs in a shell of its own, which takes the folder and the variables of the last one.
SHELL = """
[ ! -f /root/shell ] || . /root/shell
export SSH_ASKPASS=/root/askpass SSH_ASKPASS_REQUIRE=force
set -e
eval "$1" < <(printf %s "$2")
{ export -p; printf 'cd %q\\n' "$PWD"; } > /root/shell
"""


@dataclass
class Workstation:
    """The operator's machine, with the site's value for each example that the page gives."""

    server: Server
    values: dict[str, str]
    # What each line has printed, by the line as the page gives it.
    printed: dict[str, str] = field(default_factory=dict)

    def __post_init__(self):
        self.write("/root/askpass", ASKPASS)
        self.server.sh("chmod +x /root/askpass")

    def blocks(self):
        """Return the language and the text of each block of the page, in order."""
        return BLOCK.findall(PAGE.read_text(encoding="utf-8"))

    def adapted(self, text):
        """Replace the page's examples with the site's values."""
        for example, value in self.values.items():
            text = text.replace(example, value)
        return text

    def type(self, line, answers=""):
        """Type a line, which must succeed, and return what it prints."""
        done = self.server.run("bash", "-c", SHELL, "bash", self.adapted(line), answers)
        print(f"# {line}\n{done.stdout}")
        assert done.returncode == 0, f"{line}\n{done.stdout}"
        self.printed[line] = done.stdout
        return done.stdout

    def output_of(self, words):
        """Return what the one line that has these words has printed."""
        (output,) = (text for line, text in self.printed.items() if words in line)
        return output

    def write(self, path, text):
        """Write a file."""
        self.server.sh(f"printf %s {shlex.quote(text)} > {shlex.quote(path)}")

    def set_variables(self, path, lines):
        """Replace, in a .env file, the variables that these lines set."""
        text = self.server.sh(f"cat {path}")
        for line in self.adapted(lines).splitlines():
            text, count = re.subn(rf"(?m)^{line.partition('=')[0]}=.*$", line, text)
            assert count == 1, line
        self.write(path, text)
