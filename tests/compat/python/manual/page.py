"""Reads a page of the manual as a list of steps. CONTRIBUTING.md describes the markup."""

import re
import textwrap
from dataclasses import dataclass, field, replace

from .markdown import PART, REPOSITORY, blocks
from .scenes import SCENES

SHELL_LANGUAGES = ("sh", "bash", "shell", "console")
PROMPT = re.compile(r"(node\d)?\$ (.*)", re.DOTALL)
HERE_DOCUMENT = re.compile(r"<<'?(\w+)'?")
EXIT_STATUS = re.compile(r"# exits with (\d+)")


@dataclass
class Command:
    line: int
    text: str
    host: str = "node1"
    # The lines that the page shows below the command; None if the output is not compared.
    shown: list[str] | None = None
    # A hidden command prepares what the page's prose describes.
    is_hidden: bool = False

    @property
    def status(self) -> int:
        """The exit status that the page announces."""
        announced = EXIT_STATUS.search(self.text)
        return int(announced[1]) if announced else 0

    @property
    def is_complete(self) -> bool:
        if document := HERE_DOCUMENT.search(self.text):
            return self.text.endswith(f"\n{document[1]}")
        # A quoted argument can span lines.
        unquoted = re.sub(r"""'[^']*'|"[^"]*"|(?<!\S)#.*""", "", self.text)
        return not self.text.endswith(("\\", "|", "&&")) and not {"'", '"'} & set(unquoted)


@dataclass
class PowerOff:
    line: int
    host: str


@dataclass
class Section:
    heading: str
    steps: list[Command | PowerOff] = field(default_factory=list)


def commands(language: str, text: str, first_line: int) -> list[Command]:
    found: list[Command] = []
    for number, line in enumerate(textwrap.dedent(text).splitlines(), first_line):
        if found and not found[-1].is_complete:
            found[-1].text += f"\n{line}"
        elif language != "console":
            if line.strip() and not line.startswith("#"):
                found.append(Command(number, line))
        elif prompt := PROMPT.fullmatch(line):
            found.append(Command(number, prompt[2], prompt[1] or "node1", shown=[]))
        elif found and found[-1].shown is not None:
            found[-1].shown.append(line)
        else:
            raise ValueError(f"line {number}: invalid console block: expected `$ COMMAND` first")
    if found and not found[-1].is_complete:
        raise ValueError(f"line {found[-1].line}: the command does not end in its block")
    return found


def parse(text: str) -> list[Section]:
    """The steps by second-level heading, without the blocks that are marked `not run`."""
    sections = [Section("")]
    # The comment that applies to the next block.
    mark = None
    for part in PART.finditer(text):
        line = text.count("\n", 0, part.start()) + 1
        steps = sections[-1].steps
        if mark and part["language"] not in SHELL_LANGUAGES:
            raise ValueError(f"line {line}: expected a shell block after `{mark}`")
        if part["level"] == "##":
            sections.append(Section(part["heading"]))
        elif part["directive"] in ("not run", "not compared"):
            mark = part["directive"]
        elif part["directive"] == "power off":
            steps.append(PowerOff(line, part["argument"]))
        elif part["directive"] == "setup":
            prompt = PROMPT.fullmatch(part["argument"])
            host, script = prompt.groups() if prompt else (None, part["argument"])
            steps.append(Command(line, script, host or "node1", is_hidden=True))
        elif part["directive"]:
            expected = "setup, power off, not run or not compared"
            raise ValueError(f"line {line}: invalid comment `{part['directive']}`: expected {expected}")
        elif part["language"] in SHELL_LANGUAGES:
            block = [] if mark == "not run" else commands(part["language"], part["text"], line + 1)
            steps.extend(replace(command, shown=None) if mark else command for command in block)
            mark = None
    return sections


def read(page: str) -> list[Section]:
    text = (REPOSITORY / page).read_text(encoding="utf-8")
    try:
        return parse(SCENES[page].apply(text) if page in SCENES else text)
    except ValueError as error:
        raise ValueError(f"{page}: {error}") from None


def has_shell_blocks(page: str) -> bool:
    return bool(blocks(page, *SHELL_LANGUAGES))
