"""Seeded chains that combine names, constraints and policies freely, or have one element in a sloppy encoding."""

import ipaddress
import random
import re

from tests.parity import chains
from tests.parity.chains import HERE, der, extension, integer, oid, seq

# A case with one of these steps may be refused although Go accepts it, but never the other way round.
ONE_WAY = {"sloppy", "odd-names", "permitted-host"}
# Go before 1.26 has fewer rules for these.
ONE_WAY_IN_OLD_GO = {"constraints", "policies"}
# Go 1.19 holds a CA's names against its own constraints.
CHANGED_IN_GO = {"ca-names"}

DOMAINS = ["example.test", ".example.test", "node.example.test", "EXAMPLE.test", "a.node.example.test", "test", "other.test"]
CONSTRAINTS = [*(f"{kind}:{domain}" for kind in ("DNS", "DNS", "EMAIL", "URI") for domain in DOMAINS), "DNS:",
               "EMAIL:ops@example.test", "EMAIL:Ops@EXAMPLE.test", "DIR:elsewhere",
               *(f"NET:{net}" for net in ("127.0.0.0/8", "127.0.0.1/32", "127.0.0.2/31", "0.0.0.0/0", "10.0.0.0/8", "::/0",
                                          "::1/128", "fd00::/8"))]
ODD_CONSTRAINTS = [f"NET:{net}" for net in ("::ffff:0:0/96", "::ffff:127.0.0.0/104", "::ffff:0:0/64", "127.0.0.5/8", "10.0.0.1/7")]
NAMES = [*(f"DNS:{name}" for name in ("example.test", "node.example.test", "NODE.example.TEST", "a.node.example.test",
                                      "*.example.test", "*.node.example.test", "*.test", "n*.example.test", "badexample.test")),
         "EMAIL:ops@example.test", "EMAIL:Ops@example.test", "EMAIL:ops@node.example.test", "URI:https://example.test/",
         "URI:spiffe://u:p@node.example.test:1/a?b#c", "URI:https://other.test", "IP:10.0.0.1", "IP:::1", "IP:fd00::1"]
ODD_NAMES = ["IP:::ffff:127.0.0.1", "IP:::ffff:10.0.0.1", "DNS:", "DNS:*", "DNS:.example.test", "DNS:node.example.test.",
             "DNS:a..example.test", "DNS:a b.example.test", "DNS:other.test\0.example.test", "EMAIL:example.test",
             "EMAIL:a..b@example.test", 'EMAIL:"ops"@example.test', "EMAIL:o\\ps@example.test", "EMAIL:a@b@example.test",
             *(f"URI:{uri}" for uri in (
                 "https://127.0.0.1/", "https://[::1]:1/", "https://[::1/", "https://[example.test]/", "https://[127.0.0.1]/",
                 "https://a[example.test/", "https://a:b]/", "https://a:1:2/", "x://a.other.test:1:2/", "https://example.test:x/",
                 "https://a b@example.test/", "https://a<@example.test/", "https://%zz@example.test/", "https://example.test/%",
                 "https://example.test/?%#%", "urn:a#%", "https://example.test.:1/", "https://:1/", "//example.test", "://a", "a/b:c"))]
POLICIES = [chains.POLICY, chains.OTHER_POLICY, chains.ANY_POLICY]


def general_name(text):
    """A network may have host bits."""
    if not text.startswith("NET:"):
        return chains.general_name(text)
    interface = ipaddress.ip_interface(text[4:])
    return der(0x87, interface.ip.packed, interface.netmask.packed)


def constrain(case, rng):
    is_odd = rng.random() < 0.5
    case.steps += ["odd-names"] * is_odd
    for level, cert in enumerate(case.line):
        if level == 0 or rng.random() < 0.2:
            names = rng.sample(NAMES, rng.randint(0, 2))
            names += [rng.choice(rng.choice((ODD_NAMES[:2], ODD_NAMES)))] * (is_odd and cert not in case.trusted)
            names += [HERE] * (level == 0 and "IP:::ffff:127.0.0.1" not in names)
            cert.extensions[chains.SAN] = (False, seq(*map(general_name, names)))
            case.steps.append(f"{'ca-names' if level else 'names'} {names} on {level}")
        if level > 0 and rng.random() < 0.7:
            pool = rng.choice((CONSTRAINTS, CONSTRAINTS[-8:] + ODD_CONSTRAINTS * is_odd))
            lists = [rng.sample(pool, count) for count in rng.choice(((1, 0), (0, 1), (0, 2), (4, 0), (3, 1)))]
            extension(chains.NC, seq(*(der(tag, *(seq(general_name(name)) for name in names))
                                       for tag, names in zip((0xa0, 0xa1), lists) if names)), rng.random() < 0.5)(cert)
            case.steps.append(f"constraints {lists} on {level}")
            case.steps += ["permitted-host"] * any(re.fullmatch(r"(EMAIL|URI):[^.@][^@]*", name) for name in lists[0])


def add_policies(case, rng):
    for level, cert in reversed(list(enumerate(case.line))):
        own = rng.sample(POLICIES, rng.choice((0, 1, 1, 1, 2, 2)))
        limits = [(tag, rng.randint(0, 2)) for tag, share in ((0x80, 0.5), (0x81, 0.2)) if rng.random() < share]
        mapping = rng.sample(POLICIES if rng.random() < 0.1 else POLICIES[:2], 2) if rng.random() < 0.3 else None
        inhibit = rng.randint(0, 1) if rng.random() < 0.25 else None
        name = rng.choice((None, None, None, cert.parent.name, cert.parent.name.upper()))
        cert.name = name or cert.name
        if own:
            chains.policies(*own)(cert)
        if limits:
            extension(chains.REQUIRE, seq(*(integer(count, tag) for tag, count in limits)))(cert)
        if mapping:
            extension(chains.MAPPINGS, seq(seq(*map(oid, mapping))))(cert)
        if inhibit is not None:
            extension(chains.INHIBIT, integer(inhibit))(cert)
        case.steps.append(f"policies {own} limits {limits} mapping {mapping} inhibit {inhibit} name {name} on {level}")


# ---- encodings ----

def elements(data):
    """The tag and content of each element of well-formed DER."""
    while data:
        width = data[1] - 0x80 if data[1] >= 0x80 else 0
        end = 2 + width + (int.from_bytes(data[2:2 + width], "big") if width else data[1])
        yield data[0], data[2 + width:end]
        data = data[end:]


def inner(tag, content):
    """What precedes the elements that it holds, and those; the values of extensions and RSA keys have some too."""
    skipped = 1 if tag == 3 and content.startswith(b"\0\x30\x82") else 0
    return content[:skipped], list(elements(content[skipped:])) if tag & 0x20 or skipped or tag == 4 and len(content) != 20 else []


def paths(tag, content):
    return [(), *((i, *path) for i, child in enumerate(inner(tag, content)[1]) for path in paths(*child))]


def replace(tag, content, path, change):
    """The encoding, with change(tag, content) in place of the element at the path."""
    if not path:
        return change(tag, content)
    prefix, children = inner(tag, content)
    return der(tag, prefix, *(replace(*child, path[1:], change) if i == path[0] else der(*child) for i, child in enumerate(children)))


SLOPPY = {
    "long-length": lambda tag, content: bytes([tag, 0x83]) + len(content).to_bytes(3, "big") + content,
    "indefinite-length": lambda tag, content: bytes([tag | 0x20, 0x80]) + (content if tag & 0x20 else der(tag, content)) + b"\0\0",
    "in-pieces": lambda tag, content: der(tag | 0x20, der(4, content[:1]), der(4, content[1:])),
    "other-form": lambda tag, content: der(tag ^ 0x20, content),
    "long-tag": lambda tag, content: bytes([tag | 0x1f, tag & 0x1f]) + der(tag, content)[1:],
    "leading-zero": lambda tag, content: der(tag, b"\0", content),
    "first-byte-lost": lambda tag, content: der(tag, content[1:]),
    "first-byte-1": lambda tag, content: der(tag, b"\1", content[1:]),
    "last-bit-flipped": lambda tag, content: der(tag, content[:-1], bytes(byte ^ 1 for byte in content[-1:])),
    "large-number": lambda tag, content: der(tag, content, b"\x88" + b"\x80" * 8 + b"\0"),
    "null-inside": lambda tag, content: der(tag, content, chains.NULL),
    "null-after": lambda tag, content: der(tag, content) + chains.NULL,
    "empty": lambda tag, _: der(tag),
    "twice": lambda tag, content: der(tag, content) * 2,
    "missing": lambda *_: b"",
}
RICH = ["key-ids", "both-usages", "odd-location", "policy", "permit-loopback", "uri", "rsa2048", "pss32"]


def sloppy(name, path):
    return lambda cert: cert.edits.append(lambda body: replace(*next(elements(body)), path, SLOPPY[name]))


def encode_sloppily(case, rng):
    """It may also hit a certificate that is sent, but that no chain needs."""
    cert = rng.choice([case.leaf, case.leaf, *case.sent]) if rng.random() < 0.8 else case.add_twin(1, False, "sent")
    for name in rng.sample(RICH, 3):
        case.apply(name, cert)
    cert.extensions[chains.KU] = (True, der(3, b"\2\x84"))
    cert.extensions["2.5.29.31"] = (False, seq(seq(der(0xa0, der(0xa0, general_name("URI:http://a.test/crl"))))))
    name, path = rng.choice(list(SLOPPY)), rng.choice(paths(*next(elements(cert.body()))))
    sloppy(name, path)(cert)
    case.steps.append(f"sloppy {name} at {path} of {cert.name}")


def generate(seed):
    rng = random.Random(seed)
    step = rng.choice((constrain, constrain, add_policies, encode_sloppily, encode_sloppily))
    case = chains.Case(f"w{seed}", rng.choice((1, 2, 3) if step is add_policies else (0, 1, 1, 2)))
    step(case, rng)
    return case
