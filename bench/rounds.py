"""How a published figure is taken and written: alternating rounds, their median and spread, and rounding."""

import argparse
import math
import statistics
from collections.abc import Callable, Sequence
from typing import TypeVar

ROUNDS, SECONDS = 3, 10  # the least for a published figure
Side = TypeVar("Side")
Result = TypeVar("Result")


def _positive(kind: Callable[[str], float]) -> Callable[[str], float]:
    def number(text: str) -> float:
        if not 0 < kind(text) < math.inf:
            raise argparse.ArgumentTypeError(f"must be above 0, got {text}")
        return kind(text)
    return number


def add_options(parser: argparse.ArgumentParser, timed: bool = True) -> None:
    parser.add_argument("--rounds", type=_positive(int), default=ROUNDS, help="default: %(default)s")
    if timed:
        parser.add_argument("--seconds", type=_positive(float), default=SECONDS, help="of a round; default: %(default)s")


def in_turn(sides: Sequence[Side], round_number: int) -> list[Side]:
    """The order reverses with each round, so that a drift of the machine favors nobody."""
    return list(reversed(sides) if round_number % 2 else sides)


def alternate(sides: Sequence[Side], rounds: int, measure: Callable[[Side], Result]) -> list[list[Result]]:
    """Returns the results of each side, by round."""
    results: list[list[Result]] = [[] for _ in sides]
    for number in range(rounds):
        for i in in_turn(range(len(sides)), number):
            results[i].append(measure(sides[i]))
    return results


def caption(rounds: int, seconds: float | None = None) -> str:
    """`seconds` is None for what happens once in a round, and takes as long as it takes."""
    length = "" if seconds is None else f" of {seconds:.3g} s"
    text = f"One round{length}." if rounds == 1 else f"Medians of {rounds} rounds{length}; ± covers all rounds."
    return text + (" Too little to publish." if rounds < ROUNDS or (seconds or SECONDS) < SECONDS else "")


def _exponent(value: float) -> int:
    return math.floor(math.log10(abs(value))) if value else 0


def _at(value: float, place: int) -> str:
    """Rounded to a multiple of 10 ** place."""
    return f"{round(value, -place) + 0:,.{max(0, -place)}f}"


def _two_digits(value: float) -> str:
    return _at(value, _exponent(float(f"{value:.1e}")) - 1) if value else "0"


def figure(values: Sequence[float], unit: str = "") -> str:
    """The median, and the largest distance of a round from it: "135,000 ± 9,000". The spread has one digit, or two if
    the first is 1, and the median ends at the same place, with at most three. Rounds that differ by more than half
    are given as a range: "6.0 (5.1-200)"."""
    if not values or not all(map(math.isfinite, values)):
        return "-"
    median = statistics.median(values)
    spread = max(abs(value - median) for value in values)
    if len(values) == 1 or not any(values):
        return _two_digits(median) + unit
    if spread > abs(median) / 2:
        return f"{_two_digits(median)}{unit} ({_two_digits(min(values))}-{_two_digits(max(values))})"
    place = _exponent(median) - 2
    if spread:
        place = max(place, _exponent(spread / 2))
    shown = round(median, -place)
    steps = math.ceil(round(max(abs(value - shown) for value in values) / 10.0 ** place, 6))
    return f"{_at(shown, place)}{unit} ± {_at(steps * 10.0 ** place, place)}"


def ratio(ours: Sequence[float], theirs: Sequence[float]) -> str:
    """Of each round's own ratio, which a change of the machine's speed between the rounds does not affect."""
    return figure([a / b if b else math.nan for a, b in zip(ours, theirs, strict=True)], "x")


def change(new: Sequence[float], old: Sequence[float]) -> tuple[float, float]:
    """The relative change over pairs of measurements, and its standard error. It averages logarithms, because the mean
    of noisy ratios is too high."""
    logs = [math.log(a / b) for a, b in zip(new, old, strict=True)]
    return math.expm1(statistics.mean(logs)), statistics.stdev(logs) / len(logs) ** .5 if len(logs) > 1 else math.inf


def verdict(new_rates: Sequence[float], old_rates: Sequence[float], tolerance: float = 0.05) -> str:
    """Whether the rate has fallen by more than the tolerance, as far as two standard errors can tell."""
    value, error = change(new_rates, old_rates)
    margin = math.log1p(value) - math.log1p(-tolerance)
    return "holds" if margin > 2 * error else "SLOWER" if margin < -2 * error else "undecided"
