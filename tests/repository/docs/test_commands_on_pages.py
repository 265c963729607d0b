"""Commands of ``quorate`` that pages show have the names and options that pages give them."""

import re

import click
import pytest

from quorate.cli.main import cli
from repository.docs.test_readme import PAGES, blocks
from support import ROOT

IN_A_SENTENCE = re.compile(r"`((?:\.venv/bin/)?quorate [^`]+)`")
IN_A_BLOCK = re.compile(r"^(?: {4,}|\$ )?((?:\.venv/bin/)?quorate [a-z].*)$", re.MULTILINE)


def shown(page: str) -> list[str]:
    """Commands in sentences and in blocks; a line that ends with a backslash goes on."""
    text = re.sub(r"\\\n\s*", "", page)
    indented = [line for line in text.splitlines() if line.startswith("    ")]
    code = "\n".join([*blocks(text, "sh"), *blocks(text, "console"), *indented])
    sentences = [" ".join(found.split()) for found in IN_A_SENTENCE.findall(text)]
    return [*sentences, *IN_A_BLOCK.findall(code)]


def mistakes(shown_command: str) -> list[str]:
    """Commands and options in it that ``quorate`` does not know."""
    command: click.Command = cli
    wrong = []
    words = re.split(r"[\s=]+", re.split("  #| -- ", shown_command)[0])[1:]
    for place, word in enumerate(words):
        if word.startswith("--"):
            known = {name for each in command.params for name in (*each.opts, *each.secondary_opts)}
            if word not in known | {"--help"}:
                wrong.append(f"{shown_command}: no {word}")
        elif isinstance(command, click.Group):
            inner = command.get_command(click.Context(command), word)
            if inner is None and place == 0:
                wrong.append(f"{shown_command}: no {word}")
            command = inner or command
        elif not command.context_settings.get("allow_interspersed_args", True):
            break  # what follows is for the shell's own commands
    return wrong


@pytest.mark.parametrize("page", PAGES)
def test_commands_on_pages_exist(page: str) -> None:
    """Every command and option that a page shows exists."""
    text = (ROOT / page).read_text(encoding="utf-8")
    assert [wrong for command in shown(text) for wrong in mistakes(command)] == []


def test_a_wrong_command_on_a_page_is_found() -> None:
    """In a sentence, in a block, and over two lines."""
    sentence, block = "`quorate sing`\n", "```sh\nquorate up --nods 3\n```\n"
    page = sentence + block + "    quorate serve --id 1 \\\n        --dta x\n"
    assert [len(mistakes(command)) for command in shown(page)] == [1, 1, 1]
