"""Bar charts as geometry for an SVG template. Widths are percentages, so text keeps its size on phones."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from schemas.currencies import CURRENCY_DIGITS

# Pixels from the top of the image.
_TOP: Final = 20
_BASELINE: Final = 170
_MOST_LABELS: Final = 9


@dataclass(frozen=True, slots=True)
class Bar:
    series: int
    label: str
    amount_minor: int
    x: float
    width: float
    y: float
    height: float


@dataclass(frozen=True, slots=True)
class Chart:
    """A bar chart's geometry: `gridlines` are (y, text), `ticks` (x, text); `rows` has the data."""

    currency: str
    series: Sequence[str]
    rows: Sequence[tuple[str, Sequence[int]]]
    bars: Sequence[Bar]
    gridlines: Sequence[tuple[float, str]]
    ticks: Sequence[tuple[float, str]]

    @property
    def totals(self) -> list[int]:
        return [sum(amounts[n] for _, amounts in self.rows) for n in range(len(self.series))]


def bar_chart(labels: Sequence[str], series: Mapping[str, Sequence[int]], currency: str) -> Chart:
    """Lay out one group of bars for each label; the series are in minor units."""
    rows = list(zip(labels, zip(*series.values(), strict=True), strict=True))
    unit = 10 ** CURRENCY_DIGITS.get(currency, 0)
    step = _round_up(max(amount for _, amounts in rows for amount in amounts) / unit / 2)
    slot = 100 / len(rows)
    width = slot * 0.72 / len(series)
    bars = []
    for group, (label, amounts) in enumerate(rows):
        for position, amount in enumerate(amounts):
            if amount <= 0:
                continue
            height = max(1, round(amount / unit / step / 2 * (_BASELINE - _TOP)))
            bars.append(
                Bar(
                    series=position,
                    label=label,
                    amount_minor=amount,
                    x=round(slot * (group + 0.14) + position * width, 2),
                    width=round(width, 2),
                    y=_BASELINE - height,
                    height=height,
                )
            )
    gridlines = [(_BASELINE - n * (_BASELINE - _TOP) / 2, f"{n * step:,}" if n else "") for n in range(3)]
    # With many labels, every seventh; none at an edge, where it would be cut off.
    shown = range(len(rows)) if len(rows) <= _MOST_LABELS else range(len(rows) - 3, 1, -7)
    ticks = [(round(slot * (at + 0.5), 2), labels[at]) for at in shown]
    return Chart(currency=currency, series=[*series], rows=rows, bars=bars, gridlines=gridlines, ticks=ticks)


def _round_up(value: float) -> int:
    """Round a value up to a convenient axis maximum, such as 150, 200 or 3,000."""
    power = 10 ** max(0, len(str(int(value))) - 1)
    return next(
        int(power * factor) for factor in (1, 1.5, 2, 3, 4, 5, 6, 8, 10) if int(power * factor) >= value
    )
