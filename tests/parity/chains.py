"""Certificate chains with chosen or seeded oddities. They are encoded here, because tools refuse to make most of them."""

import functools
import hashlib
import ipaddress
import random
import ssl
import time

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa

DAY_S = 86400


def der(tag, *parts):
    body = b"".join(parts)
    size = len(body).to_bytes(4, "big").lstrip(b"\0")
    return bytes([tag]) + (bytes([len(body)]) if len(body) < 128 else bytes([0x80 | len(size)]) + size) + body


def seq(*parts):
    return der(0x30, *parts)


def integer(number, tag=2):
    return der(tag, number.to_bytes(number.bit_length() // 8 + 1, "big", signed=True))


def oid(text):
    first, second, *rest = map(int, text.split("."))
    return der(6, *(bytes([0x80 | arc >> shift & 0x7f for shift in (21, 14, 7) if arc >> shift] + [arc & 0x7f])
                    for arc in (first * 40 + second, *rest)))


NULL, TRUE = der(5), der(1, b"\xff")
UTF8 = 0x0c
REVOKED_SERIAL = 666
SKI, KU, SAN, BC, NC, POLICIES, MAPPINGS, AKI, REQUIRE, EKU, INHIBIT = (
    f"2.5.29.{n}" for n in (14, 15, 17, 19, 30, 32, 33, 35, 36, 37, 54))
SERVER, CLIENT, EMAIL, ANY_USAGE = "1.3.6.1.5.5.7.3.1", "1.3.6.1.5.5.7.3.2", "1.3.6.1.5.5.7.3.4", "2.5.29.37.0"
POLICY, OTHER_POLICY, ANY_POLICY = "1.2.3.1", "1.2.3.2", "2.5.29.32.0"


def distinguished(text):
    return seq(der(0x31, seq(oid("2.5.4.3"), der(UTF8, text.encode()))))


def general_name(text):
    kind, _, value = text.partition(":")
    if kind == "IP":
        return der(0x87, ipaddress.ip_address(value).packed)
    if kind == "NET":
        network = ipaddress.ip_network(value)
        return der(0x87, network.network_address.packed, network.netmask.packed)
    if kind == "DIR":
        return der(0xa4, distinguished(value))
    return der({"EMAIL": 0x81, "DNS": 0x82, "URI": 0x86}[kind], value.encode())


@functools.cache
def key_of(kind, _number=0):
    if kind.startswith("rsa"):
        return rsa.generate_private_key(65537, int(kind[3:]))
    if kind == "ed25519":
        return ed25519.Ed25519PrivateKey.generate()
    return ec.generate_private_key({"p256": ec.SECP256R1, "p384": ec.SECP384R1, "p521": ec.SECP521R1}[kind]())


def signer(key, digest):
    """The algorithm identifier, and the function that signs."""
    if isinstance(key, ed25519.Ed25519PrivateKey):
        return seq(oid("1.3.101.112")), key.sign
    if isinstance(key, rsa.RSAPrivateKey) and digest.startswith("pss"):
        salt, sha256 = int(digest[3:]), seq(oid("2.16.840.1.101.3.4.2.1"), NULL)
        parameters = seq(der(0xa0, sha256), der(0xa1, seq(oid("1.2.840.113549.1.1.8"), sha256)), der(0xa2, integer(salt)))
        return (seq(oid("1.2.840.113549.1.1.10"), parameters),
                lambda data: key.sign(data, padding.PSS(padding.MGF1(hashes.SHA256()), salt), hashes.SHA256()))
    algorithm, for_rsa, for_ec = {"sha1": (hashes.SHA1, 5, "1"),
                                  "sha512": (hashes.SHA512, 13, "3.4")}.get(digest, (hashes.SHA256, 11, "3.2"))
    if isinstance(key, rsa.RSAPrivateKey):
        return seq(oid(f"1.2.840.113549.1.1.{for_rsa}"), NULL), lambda data: key.sign(data, padding.PKCS1v15(), algorithm())
    return seq(oid(f"1.2.840.10045.4.{for_ec}")), lambda data: key.sign(data, ec.ECDSA(algorithm()))


def public(key):
    return key.public_key().public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)


class Cert:
    """Its attributes can be changed until it is first encoded."""

    def __init__(self, name, number, parent=None, is_ca=True):
        self.name, self.number, self.parent = name, number, parent or self
        self.kind, self.digest, self.version, self.serial, self.days = "p256", "sha256", 3, number + 1, (-1, 30)
        self.has_key_ids = self.names_issuer_serial = self.keeps_extensions = self.is_forged = False
        self.extensions = {BC: (True, seq(TRUE))} if is_ca else {SAN: (False, seq(general_name("IP:127.0.0.1")))}
        self.edits = []  # functions that change the encoding of the signed part

    @property
    def key(self):
        return key_of(self.kind, self.number % 2 if self.kind.startswith("rsa") else self.number)

    def body(self):
        extensions = dict(self.extensions)
        if self.has_key_ids:
            extensions.setdefault(SKI, (False, der(4, hashlib.sha1(public(self.key)).digest())))
            extensions.setdefault(AKI, (False, seq(der(0x80, hashlib.sha1(public(self.parent.key)).digest()))))
        if self.names_issuer_serial:
            issuer = der(0xa1, general_name(f"DIR:{self.parent.parent.name}"))
            extensions[AKI] = (False, seq(issuer, integer(self.parent.serial, 0x82)))
        listed = [seq(oid(name), TRUE * is_critical, der(4, value)) for name, (is_critical, value) in extensions.items()]
        algorithm = signer(self.parent.key, self.digest)[0]
        times = (time.strftime("%y%m%d%H%M%SZ", time.gmtime(time.time() + days * DAY_S)) for days in self.days)
        has_extensions = listed and (self.version == 3 or self.keeps_extensions)
        body = seq(der(0xa0, integer(2)) if self.version == 3 else b"", integer(self.serial), algorithm,
                   distinguished(self.parent.name), seq(*(der(0x17, t.encode()) for t in times)),
                   distinguished(self.name), public(self.key), der(0xa3, seq(*listed)) if has_extensions else b"")
        return functools.reduce(lambda encoding, edit: edit(encoding), self.edits, body)

    @functools.cached_property
    def pem(self):
        body, (algorithm, sign) = self.body(), signer(self.parent.key, self.digest)
        return ssl.DER_cert_to_PEM_cert(seq(body, algorithm, der(3, b"\0", sign(body + b"x" * self.is_forged))))


def assign(**attributes):
    return lambda cert: vars(cert).update(attributes)


def extension(name, value, critical=False):
    return lambda cert: cert.extensions.update({name: (critical, value)})


def key_usage(bits):
    return extension(KU, der(3, bytes([0, bits])), True)


def usages(*names):
    return extension(EKU, seq(*map(oid, names)))


def alt_names(*names):
    return extension(SAN, seq(*map(general_name, names)))


def constraints(permit=(), exclude=(), critical=True):
    return extension(NC, seq(*(der(tag, *(seq(general_name(name)) for name in names))
                               for tag, names in ((0xa0, permit), (0xa1, exclude)) if names)), critical)


def policies(*names):
    return extension(POLICIES, seq(*(seq(oid(name)) for name in names)))


HERE = "IP:127.0.0.1"  # Without it, a peer port would look up the host names.
FOR_ALL = {
    "key-ids": assign(has_key_ids=True),
    "wrong-key-id": extension(AKI, seq(der(0x80, b"x" * 20))),
    "named-like-its-ca": lambda cert: setattr(cert, "name", cert.parent.name),
    "issuer-and-serial": assign(names_issuer_serial=True),
    "forged": assign(is_forged=True),
    "revoked": assign(serial=REVOKED_SERIAL),
    "version-1": assign(version=1),
    "version-1-with-extensions": assign(version=1, keeps_extensions=True),
    "serial-0": assign(serial=0),
    "expired": assign(days=(-9, -2)),
    "future": assign(days=(2, 9)),
    **{kind: assign(kind=kind) for kind in ("rsa2048", "rsa1024", "p384", "p521", "ed25519")},
    **{digest: assign(digest=digest) for digest in ("sha1", "sha512")},
    "pss": lambda cert: (assign(digest="pss32")(cert), assign(kind="rsa2048")(cert.parent)),
    "encipherment-only": key_usage(0x30),
    "signature-only": key_usage(0x80),
    "cert-sign-only": key_usage(0x04),
    "empty-key-usage": extension(KU, der(3, b"\0")),
    "server-only": usages(SERVER),
    "client-only": usages(CLIENT),
    "both-usages": usages(SERVER, CLIENT),
    "any-usage": usages(ANY_USAGE),
    "email-usage": usages(EMAIL),
    "empty-usages": usages(),
    "netscape-server": extension("2.16.840.1.113730.1.1", der(3, b"\x06\x40")),
    "unknown": extension("1.2.3.4", NULL),
    "critical-unknown": extension("1.2.3.4", NULL, True),
    "no-basic-constraints": lambda cert: cert.extensions.pop(BC, None),
    "not-a-ca": extension(BC, seq()),
    "not-a-ca-with-pathlen": extension(BC, seq(integer(0))),
    **{f"pathlen-{n}": extension(BC, seq(TRUE, integer(n)), True) for n in (0, 1)},
    "policy": policies(POLICY),
    "other-policy": policies(OTHER_POLICY),
    "any-policy": policies(ANY_POLICY),
    "odd-qualifier": extension(POLICIES, seq(seq(oid(POLICY), seq(seq(oid("1.3.6.1.5.5.7.2.1"), der(UTF8, b"http://a.test")))))),
    "odd-location": extension("1.3.6.1.5.5.7.1.1", seq(*[seq(oid("1.3.6.1.5.5.7.48.2"), der(UTF8, b"http://a.test"))] * 2)),
}
FOR_CAS = {
    "permit-domain": constraints(["DNS:example.test"]),
    "permit-below": constraints(["DNS:.example.test"], critical=False),
    "exclude-domain": constraints(exclude=["DNS:example.test"]),
    "permit-loopback": constraints(["NET:127.0.0.0/8"]),
    "permit-ipv6": constraints(["NET:::/0"]),
    "exclude-private": constraints(exclude=["NET:10.0.0.0/8"]),
    "permit-mail": constraints(["EMAIL:example.test", "EMAIL:.example.test"]),
    "exclude-mailbox": constraints(exclude=["EMAIL:ops@example.test"]),
    "permit-uri": constraints(["URI:.example.test"]),
    "permit-directory": constraints(["DIR:elsewhere"], critical=False),
}
FOR_LEAVES = {
    "no-names": lambda cert: cert.extensions.pop(SAN, None),
    "dotted-name": lambda cert: setattr(cert, "name", f"{cert.name.replace(' ', '-')}.other.test"),
    "address-as-name": assign(name="127.0.0.1"),
    "other-address": alt_names("IP:10.0.0.1"),
    "two-addresses": alt_names(HERE, "IP:10.0.0.1"),
    "mapped-address": alt_names("IP:::ffff:127.0.0.1"),
    "domain": alt_names(HERE, "DNS:example.test"),
    "host": alt_names(HERE, "DNS:Node.EXAMPLE.test"),
    "wildcard": alt_names(HERE, "DNS:*.example.test"),
    "similar-host": alt_names(HERE, "DNS:badexample.test"),
    "mailbox": alt_names(HERE, "EMAIL:ops@example.test"),
    "mailbox-below": alt_names(HERE, "EMAIL:dev@mail.example.test"),
    "uri": alt_names(HERE, "URI:spiffe://a.example.test:443/etcd"),
    "other-uri": alt_names(HERE, "URI:https://user@other.test/"),
    "urn": alt_names(HERE, "URI:urn:example:etcd"),
}
# These are only for a leaf. etcd does not start with one among its CAs, and refuses one that is sent but not needed.
UNPARSABLE = {
    "broken-key-usage": extension(KU, NULL),
    "broken-policies": extension(POLICIES, seq(seq(NULL))),
}
ODDITIES = {
    **FOR_ALL, **FOR_CAS, **FOR_LEAVES, **UNPARSABLE,
    "exclude-host": constraints(exclude=["DNS:node.example.test"]),
    "named-ca": alt_names(HERE, "DNS:ca.other.test"),
    "final-dot": alt_names(HERE, "DNS:node.example.test."),
    **{f"require-policy-{n}": extension(REQUIRE, seq(integer(n, 0x80))) for n in (0, 1, 2)},
    "inhibit-any-policy": extension(INHIBIT, integer(0)),
    "map-policy": extension(MAPPINGS, seq(seq(oid(POLICY), oid(OTHER_POLICY)))),
}
# The minor version from which Go judges these as it does today. Debian 12's etcd is built with Go 1.19.
SINCE_GO = {**dict.fromkeys(("exclude-host", "named-ca", "final-dot"), 26),
            **dict.fromkeys(("require-policy-0", "require-policy-1", "require-policy-2", "inhibit-any-policy", "map-policy"), 24)}
# A chain with one of these is not ordinary, and may be refused although etcd accepts it.
EXOTIC = {"rsa1024", "version-1-with-extensions", "empty-key-usage", "empty-usages", "odd-qualifier", "permit-directory",
          "mapped-address"}
# Oddities that matter only together.
THEMES = [
    [name for name in ODDITIES if name not in UNPARSABLE],
    list(ODDITIES),
    [*FOR_CAS, *FOR_LEAVES, "exclude-host", "named-ca", "final-dot"],
    [*(name for name in ODDITIES if "policy" in name), "named-like-its-ca", "version-1-with-extensions", "odd-qualifier"],
    ["named-like-its-ca", "key-ids", "wrong-key-id", "pathlen-0", "pathlen-1", "expired", "client-only", "version-1"],
    ["expired", "future", "forged", "revoked", "issuer-and-serial", "wrong-key-id", "named-like-its-ca", "both-usages"],
]


class Case:
    """A root, `depth` intermediate CAs and a leaf, which are `line` from the leaf up. Names begin with the label, so
    that the CAs of many cases fit in one file."""

    def __init__(self, label, depth=0):
        self.label, self.steps, self.line, self.count = label, [f"depth {depth}"], [], 0
        for level in reversed(range(depth + 2)):
            self.line.insert(0, self.new_cert(f"{label} {level}", next(iter(self.line), None), level > 0))
        self.leaf, self.sent, self.trusted = self.line[0], self.line[1:-1], self.line[-1:]

    def __repr__(self):
        return f"{self.label} ({', '.join(self.steps)})"

    def new_cert(self, name, parent, is_ca=True):
        self.count += 1
        return Cert(name, self.count, parent, is_ca)

    def apply(self, oddity, cert):
        ODDITIES[oddity](cert)
        self.steps.append(f"{oddity} on {self.line.index(cert) if cert in self.line else 'the twin'}")
        return self

    def has(self, oddities):
        return any(step.split()[0] in oddities for step in self.steps)

    def has_self_issued_ca(self):
        """One with the name of another CA, which has signed it."""
        return any(ca.parent is not ca and ca.parent.name == ca.name for ca in {*self.sent, *self.trusted} - {self.leaf})

    def is_ordinary(self):
        has_old_anchor = any(ca.version == 1 and ca.parent is not ca for ca in self.trusted if ca is not self.leaf)
        return not (self.has(EXOTIC) or self.has_self_issued_ca() or has_old_anchor)

    def add_twin(self, level, same_key, where, parent=None):
        """Another CA with the name of one in the line, as from a renewal, a new key or a cross-signature."""
        original = self.line[level]
        twin = self.new_cert(original.name, parent or (None if original.parent is original else original.parent))
        if same_key:
            twin.number, twin.kind = original.number, original.kind
        getattr(self, where).insert(0, twin)
        self.steps.append(f"twin of {level} with {'its' if same_key else 'another'} key is {where}")
        return twin

    def chain_pem(self):
        return "".join(cert.pem for cert in [self.leaf, *self.sent])

    def trusted_pem(self):
        return "".join(cert.pem for cert in self.trusted)

    def key_pem(self):
        return self.leaf.key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8,
                                           serialization.NoEncryption()).decode()


def generate(seed, avoid=()):
    rng = random.Random(seed)
    case = Case(f"s{seed}", rng.choice((0, 0, 1, 1, 2)))
    theme = [name for name in rng.choice(THEMES) if name not in avoid]
    if rng.random() < 0.4:
        for cert in case.line:
            case.apply("key-ids", cert)
    if rng.random() < 0.25:
        case.trusted = rng.sample(case.line, rng.randint(1, 2))
        case.steps.append(f"trusts {[case.line.index(cert) for cert in case.trusted]}")
    if rng.random() < 0.25:
        case.sent = rng.sample(case.line[1:], rng.randint(len(case.line) - 2, len(case.line) - 1))
        case.steps.append(f"sends {[case.line.index(cert) for cert in case.sent]}")

    def add_oddity(cert):
        name = rng.choice(theme)
        is_misplaced = name in (FOR_CAS if cert is case.leaf else FOR_LEAVES)
        if not is_misplaced and not (name in UNPARSABLE and (cert is not case.leaf or cert in case.trusted)):
            case.apply(name, cert)
    for _ in range(rng.randint(1, 5)):
        add_oddity(rng.choice(case.line))
    for _ in range(rng.choice((0, 0, 1, 2))):
        level = rng.randrange(1, len(case.line))
        same_key = rng.random() < 0.6
        stranger = case.new_cert(f"{case.label} stranger", None)
        parent = rng.choice((None, None, stranger, rng.choice(case.line[1:])))
        twin = case.add_twin(level, same_key, rng.choice(("sent", "trusted")), parent)
        twin.has_key_ids = case.line[level].has_key_ids
        if rng.random() < 0.5:
            add_oddity(twin)
    rng.shuffle(case.trusted)
    return case
