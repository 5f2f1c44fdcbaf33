"""Replay the recorded DNS questions against any server that claims to be Consul.

    replay_dns.py BASE_URL DNS_HOST:PORT dns.json.gz [--env NAME] [-v]

The server must be a fresh one, configured as "environments" in the file says (default: "default").
The setup requests go to BASE_URL first. Standard library only. How to read the file: README.md.
"""
import argparse
import collections
import gzip
import ipaddress
import json
import random
import socket
import struct
import sys
import time
import urllib.request

TYPES = {"A": 1, "NS": 2, "CNAME": 5, "SOA": 6, "PTR": 12, "MX": 15, "TXT": 16, "AAAA": 28, "SRV": 33, "OPT": 41, "AXFR": 252, "ANY": 255}
NAMES = {v: k for k, v in TYPES.items()}
RCODES = {0: "NOERROR", 1: "FORMERR", 2: "SERVFAIL", 3: "NXDOMAIN", 4: "NOTIMP", 5: "REFUSED"}


def encode_name(name):
    out = b""
    for label in name.rstrip(".").split("."):
        if label:
            out += bytes([len(label)]) + label.encode()
    return out + b"\0"


def decode_name(data, at):
    labels, end = [], None
    while True:
        size = data[at]
        if size >= 0xC0:
            end = end or at + 2
            at = (size & 0x3F) << 8 | data[at + 1]
        elif size == 0:
            return ".".join(labels) + ".", end or at + 1
        else:
            labels.append(data[at + 1:at + 1 + size].decode("latin-1"))
            at += 1 + size


def decode_record(data, at):
    name, at = decode_name(data, at)
    kind, klass, ttl, size = struct.unpack_from("!HHIH", data, at)
    at += 10
    end, rdata = at + size, data[at:at + size]
    kind = NAMES.get(kind, kind)
    record = {"name": name, "type": kind, "ttl": ttl}
    if kind == "OPT":
        record = {"type": "OPT", "udp_size": klass}
        if size:
            record["options"] = rdata.hex()
    elif kind in ("A", "AAAA"):
        record["address"] = str(ipaddress.ip_address(rdata))
    elif kind in ("NS", "CNAME", "PTR"):
        record["target"] = decode_name(data, at)[0]
    elif kind == "SRV":
        record["priority"], record["weight"], record["port"] = struct.unpack_from("!HHH", data, at)
        record["target"] = decode_name(data, at + 6)[0]
    elif kind == "TXT":
        record["text"] = []
        while at < end:
            record["text"].append(data[at + 1:at + 1 + data[at]].decode())
            at += 1 + data[at]
    elif kind == "SOA":
        record["ns"], at = decode_name(data, at)
        record["mailbox"], at = decode_name(data, at)
        _, record["refresh"], record["retry"], record["expire"], record["minimum"] = struct.unpack_from("!IIIII", data, at)
        record["serial"] = "the time, in seconds"
    else:
        record["data"] = rdata.hex()
    return record, end


def ask(server, question):
    """question: {name, type, tcp, edns (UDP size), subnet, recursion} -> the answer as a dict."""
    ident = random.randrange(65536)
    extra = b""
    if question.get("edns"):
        options = b""
        if question.get("subnet"):
            address = ipaddress.ip_address(question["subnet"])
            options = struct.pack("!HHHBB", 8, 8, 1, 32, 0) + address.packed
        extra = b"\0" + struct.pack("!HHIH", 41, question["edns"], 0, len(options)) + options
    flags = 0x0100 if question.get("recursion", True) else 0
    packet = struct.pack("!HHHHHH", ident, flags, 1, 0, 0, 1 if extra else 0)
    packet += encode_name(question["name"]) + struct.pack("!HH", TYPES[question["type"]], 1) + extra
    if question.get("tcp"):
        with socket.create_connection(server, 5) as sock:
            sock.sendall(struct.pack("!H", len(packet)) + packet)
            stream = sock.makefile("rb")
            data = stream.read(struct.unpack("!H", stream.read(2))[0])
    else:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.settimeout(5)
            sock.connect(server)
            sock.send(packet)
            data = sock.recv(65535)
    got, flags, questions, answers, authority, additional = struct.unpack_from("!HHHHHH", data)
    assert got == ident, "another id"
    out = {"rcode": RCODES.get(flags & 15, flags & 15),
           "flags": [n for bit, n in ((0x8000, "qr"), (0x0400, "aa"), (0x0200, "tc"), (0x0100, "rd"), (0x0080, "ra")) if flags & bit]}
    at = 12
    out["question"] = []
    for _ in range(questions):
        name, at = decode_name(data, at)
        kind, _ = struct.unpack_from("!HH", data, at)
        at += 4
        out["question"].append({"name": name, "type": NAMES.get(kind, kind)})
    for section, count in (("answer", answers), ("authority", authority), ("additional", additional)):
        out[section] = []
        for _ in range(count):
            record, at = decode_record(data, at)
            out[section].append(record)
    return out, len(data)


def key(record):
    return json.dumps(record, sort_keys=True)


def differences(want, got, any_port=False):
    wrong = []
    if any_port:
        for record in got["answer"]:
            if record["type"] == "SRV":
                record["port"] = "any"
    for part in ("rcode", "flags", "question"):
        if want[part] != got[part]:
            wrong.append("%s: expected %s, got %s" % (part, want[part], got[part]))
    for part in ("answer", "authority", "additional"):
        expected, actual = want[part], got[part]
        if isinstance(expected, dict):  # {"count": n, "of": [...]}: any n of these
            pool = {key(r) for r in expected["of"]}
            low, high = expected["count"]
            if not low <= len(actual) <= high:
                wrong.append("%s: expected %d to %d records, got %d" % (part, low, high, len(actual)))
            for record in actual:
                if key(record) not in pool:
                    wrong.append("%s: unexpected %s" % (part, key(record)))
        elif collections.Counter(map(key, expected)) != collections.Counter(map(key, actual)):
            wrong.append("%s: expected %s, got %s" % (part, json.dumps(expected), json.dumps(actual)))
    return wrong


def prepare(base, requests, token=None):
    for method, path, body in requests:
        request = urllib.request.Request(base + path, json.dumps(body).encode() if body is not None else None, method=method)
        if token:
            request.add_header("X-Consul-Token", token)
        try:
            urllib.request.urlopen(request, timeout=10).read()
        except OSError as error:
            print("setup: %s %s %s: %s" % (method, path, json.dumps(body)[:120], error))


def main():
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("base")
    parser.add_argument("dns")
    parser.add_argument("file")
    parser.add_argument("--env", default="default")
    parser.add_argument("-v", action="store_true")
    args = parser.parse_args()
    with gzip.open(args.file, "rt") as file:
        data = json.load(file)
    host, port = args.dns.rsplit(":", 1)
    server = host, int(port)
    environment = data["environments"][args.env]
    prepare(args.base.rstrip("/"), data["setup"], environment.get("token"))
    time.sleep(0.5)
    good = total = 0
    for exchange in environment["exchanges"]:
        question = {k: v for k, v in exchange.items() if k not in ("reply", "any_port")}
        try:
            wrong = differences(exchange["reply"], ask(server, question)[0], exchange.get("any_port"))
        except (OSError, AssertionError, struct.error, IndexError) as error:
            wrong = ["no answer: %r" % error]
        total += 1
        good += not wrong
        if wrong or args.v:
            print(json.dumps(question))
            for line in wrong:
                print("    " + line)
    print("dns %s: %d of %d answers as recorded" % (args.env, good, total))
    return 0 if good == total else 1


if __name__ == "__main__":
    sys.exit(main())
