"""bench/rounds.py: a published figure claims no more than its rounds support."""

import math
import random
import re

from bench import rounds
from tests.lib import expect, options


@options(needs=[], covers=["bench/rounds.py"])
def test_figures():
    for values, text in [
        ([135_323, 127_001, 141_900], "135,000 ± 8,000"),
        ([135_323, 121_500, 141_900], "135,000 ± 14,000"),
        ([135_323, 135_324, 135_325], "135,000 ± 1,000"),
        ([4.36, 4.02, 4.71], "4.4 ± 0.4"),
        ([2000, 2000, 2000], "2,000 ± 0"),
        ([5.12, 6.04, 203], "6.0 (5.1-200)"),
        ([0, 0, 3], "0 (0-3.0)"),
        ([0, 0, 0], "0"),
        ([52_736], "53,000"),
        ([0.0996], "0.10"),
        ([], "-"),
        ([1, math.nan, 2], "-"),
    ]:
        expect(str(values), rounds.figure(values), text)
    expect("a drift cancels", rounds.ratio([30, 62, 87], [10, 20, 30]), "3.00x ± 0.10")
    expect("a ratio to nothing", rounds.ratio([1, 1], [1, 0]), "-")
    expect("captions", ["publish" in rounds.caption(*c) for c in ((3, 10), (3, None), (2, 10), (3, 9.9))],
           [False, False, True, True])

    rng = random.Random(1)
    for _ in range(5000):
        scale, noise = 10 ** rng.uniform(-3, 7), 10 ** rng.uniform(-4, -0.8)
        values = [scale * rng.uniform(1 - noise, 1 + noise) for _ in range(rng.randint(2, 7))]
        text = rounds.figure(values)
        middle, spread = (float(part.replace(",", "")) for part in text.split(" ± "))
        expect(f"{text} covers {values}", all(abs(v - middle) <= spread * 1.00001 for v in values))
        expect(f"{text} has at most three digits", len(re.sub(r"\D", "", text.split()[0]).strip("0")) <= 3)
        expect(f"{text} is not much wider than {values}", spread <= max(2 * (max(values) - min(values)), middle / 40))


@options(needs=[], covers=["bench/rounds.py"])
def test_turns_and_pairs():
    order = []
    results = rounds.alternate("ab", 3, lambda side: order.append(side) or len(order))
    expect("the order", "".join(order), "abbaab")
    expect("the results", results, [[1, 4, 5], [2, 3, 6]])

    rng = random.Random(1)

    def pairs(factor, count):
        drifts = [rng.uniform(1, 2) for _ in range(count)]
        return ([f * drift * rng.lognormvariate(0, 0.05) for drift in drifts] for f in (factor, 1))
    changes = [rounds.change(*pairs(0.9, 36)) for _ in range(300)]
    within = sum(abs(math.log((1 + value) / 0.9)) <= 2 * error for value, error in changes)
    expect(f"{within} of 300 lie within two standard errors", 270 <= within <= 297)
    expect("the verdicts", [rounds.verdict(*pairs(*case)) for case in ((1, 200), (0.9, 200), (0.95, 200), (1, 1))],
           ["holds", "SLOWER", "undecided", "undecided"])
