"""The structure of the package."""

import ast
import pickle
from collections.abc import Iterator
from graphlib import CycleError, TopologicalSorter
from importlib.util import resolve_name
from pathlib import Path

import pytest

import atelier_client as atelier

PACKAGE = atelier.__name__


def import_cycle(sources: dict[str, str]) -> list[str]:
    """Returns modules that import each other in a cycle, given each module's source by name."""
    graph = {}
    for module, source in sources.items():
        graph[module] = {it if it in sources else "__init__" for it in own_imports(source)}

    try:
        TopologicalSorter(graph).prepare()
    except CycleError as error:
        return error.args[1][::-1]
    return []


def own_imports(source: str) -> Iterator[str]:
    """Yields the first name below the package for each import, wherever the statement is."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ImportFrom):
            prefix = resolve_name("." * node.level + (node.module or ""), PACKAGE) + "."
        elif isinstance(node, ast.Import):
            prefix = ""
        else:
            continue

        for alias in node.names:
            package, _, rest = (prefix + alias.name).partition(".")
            if package == PACKAGE:
                yield rest.partition(".")[0]


def test_imports_are_one_way() -> None:
    files = Path(atelier.__file__).parent.glob("*.py")
    assert import_cycle({it.stem: it.read_text(encoding="utf-8") for it in files}) == []


@pytest.mark.parametrize(
    "source",
    [
        "from ._high import High",
        "from . import _high",
        "from . import High",
        "import atelier_client",
        "import atelier_client._high",
        "if TYPE_CHECKING:\n    from ._high import High",
        "def late():\n    from atelier_client._high import High",
    ],
)
def test_a_cycle_is_found_in_every_form_of_import(source: str) -> None:
    others = {"__init__": "from ._high import High", "_high": "from . import _low"}
    assert import_cycle({**others, "_low": "import json"}) == []
    assert {"_high", "_low"} <= set(import_cycle({**others, "_low": source}))


def test_errors_that_a_release_pickled_still_load() -> None:
    for name in (it for it in atelier.__all__ if it.endswith("Error")):
        error = pickle.loads(f"catelier_client._errors\n{name}\n(Vmessage\ntR.".encode())
        assert type(error) is getattr(atelier, name) and str(error) == "message"
