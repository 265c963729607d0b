"""Plot style and SVG output with matplotlib. Lines differ in shape as well as in colour.

The colours have a contrast of at least 3:1 on white and on black. Text follows the
browser's colour scheme.
"""

from importlib.util import find_spec
from pathlib import Path
from typing import Any

QUIET = "#8b949e"
STYLES: tuple[dict[str, Any], ...] = (
    {"color": "#2f83d6", "marker": "o", "linestyle": "-"},
    {"color": "#d1690f", "marker": "s", "linestyle": "--"},
    {"color": "#149468", "marker": "^", "linestyle": "-."},
    {"color": "#c2549b", "marker": "D", "linestyle": ":"},
    {"color": "#7d7f86", "marker": "v", "linestyle": (0, (5, 1, 1, 1, 1, 1))},
    {"color": "#a58400", "marker": "P", "linestyle": (0, (1, 1))},
)
SETTINGS: dict[str, Any] = {
    "axes.axisbelow": True,
    "axes.edgecolor": QUIET,
    "axes.grid": True,
    "axes.spines.right": False,
    "axes.spines.top": False,
    "axes.titlelocation": "left",
    "font.family": "sans-serif",
    "font.size": 9,
    "grid.alpha": 0.3,
    "grid.color": QUIET,
    "legend.frameon": False,
    "lines.markersize": 5,
    "svg.fonttype": "none",
    "svg.hashsalt": "quorate",
    "xtick.color": QUIET,
    "xtick.labelcolor": "black",
    "ytick.color": QUIET,
    "ytick.labelcolor": "black",
}
FEW_TICKS = 100
DARK = "<style>@media (prefers-color-scheme: dark) {text {fill: #d7dde3 !important}}</style>"


def require() -> None:
    """Exit if matplotlib is missing. Call this before a long measurement."""
    if find_spec("matplotlib") is None:
        raise SystemExit("plots need matplotlib: pip install -e '.[bench]'")


def picture(text: str) -> Path:
    """Parse the path of a plot, as an argparse type; exit if matplotlib is missing."""
    require()
    return Path(text)


def axes(rows: int, columns: int, width: float, height: float) -> tuple[Any, list[Any]]:
    """Return a figure and its grid of axes, each ``width`` by ``height`` inches."""
    require()
    import matplotlib as mpl  # noqa: PLC0415 - only plots need it
    from matplotlib.figure import Figure  # noqa: PLC0415

    mpl.rcParams.update(SETTINGS)
    figure = Figure((width * columns, height * rows))
    figure.set_layout_engine("constrained", w_pad=0.12)
    return figure, list(figure.subplots(rows, columns, squeeze=False).flat)


def scale_by_factors(place: Any) -> None:
    """Make the y axis logarithmic, spanning at least a decade so that noise looks flat."""
    values = [y for line in place.lines for y in line.get_ydata() if y > 0]
    high, low = max(values) * 1.3, min(*values, max(values) / 10) / 1.3
    digits = (1, 2, 5) if high / low < FEW_TICKS else (1,)
    ticks = [digit * 10.0**power for power in range(-6, 9) for digit in digits]
    ticks = [tick for tick in ticks if low < tick < high]
    place.set_yscale("log", subs=[])
    place.set_yticks(ticks, [f"{tick:,.10g}" for tick in ticks])
    place.set_ylim(low, high)


def write(figure: Any, path: Path) -> None:
    """Write a figure as SVG; the same figure gives the same bytes."""
    figure.savefig(path, format="svg", transparent=True, metadata={"Date": None})
    text = path.read_text(encoding="utf-8").replace(" \n", " ")  # a path is one line
    head, mark, rest = text.partition("<defs>")
    path.write_text(f"{head}{DARK}\n{mark}{rest}", encoding="utf-8")
