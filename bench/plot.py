#!/usr/bin/python3
"""Draws docs/plots/*.svg with gnuplot, from the tables of docs/benchmarks.md."""

import pathlib
import re
import subprocess

DOCS = pathlib.Path(__file__).resolve().parent.parent / "docs"
Bars = list[tuple[str, str, str]]  # a label, Conclave's figure and etcd's

SCRIPT = """
set terminal svg size 1100,320 font "sans,12" background "white" noenhanced
set datafile separator "|"
set border 3
set tics nomirror
set style fill solid noborder
set boxwidth 0.38
set key above right
set offsets 0.3, 0.3, graph 0.1, 0
plot $bars using ($0-0.2):2 with boxes lc "#1f6fb2" title "Conclave", \\
     "" using ($0+0.2):3 with boxes lc "#b0b0b0" title "etcd 3.5", \\
     "" using ($0-0.2):2:2 with labels offset 0,0.6 notitle, \\
     "" using ($0+0.2):3:3 with labels offset 0,0.6 notitle, \\
     "" using 0:2:xtic(1) with dots lc "white" notitle
"""


def table(first_column: str) -> list[dict[str, str]]:
    text = (DOCS / "benchmarks.md").read_text()
    lines = re.findall(rf"\n\n(\| {first_column} \|.*?)\n\n", text, re.S)[0].splitlines()
    head, _, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in lines)
    return [dict(zip(head, row, strict=True)) for row in rows]


def by_server(label: str, column: str) -> Bars:
    figures = {(row[label], row["server"]): row[column] for row in table(label)}
    return [(name, figure, figures[name, "etcd"]) for (name, server), figure in figures.items() if server != "etcd"]


def draw(name: str, title: str, bars: Bars, logarithmic: bool = False) -> None:
    medians = [(label, ours.split()[0], theirs.split()[0]) for label, ours, theirs in bars]  # without their spreads
    data = "".join("|".join(bar).replace(",", "") + "\n" for bar in medians)
    scale = "set logscale y; set yrange [1:]" if logarithmic else "set yrange [0:]"
    script = f'$bars <<END\n{data}END\nset title "{title}"\n{scale}\n{SCRIPT}'
    (DOCS / "plots" / f"{name}.svg").write_text(subprocess.check_output(["gnuplot"], input=script, text=True))


def main() -> None:
    draw("one-client", "One client of one member: median latency in microseconds",
         [(row["request"], row["Conclave p50"], row["etcd p50"]) for row in table(r"request \| at")
          if row["at"] == "one member"])
    draw("lost-leader", "A lost leader: median wait for the next put in ms", by_server("fault", "median, ms"))
    draw("long-jobs", "During a long job: the slowest put in ms (logarithmic)", by_server("job", "slowest"), True)


if __name__ == "__main__":
    main()
