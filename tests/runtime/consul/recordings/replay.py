"""Replay recorded Consul exchanges against any server that claims to be Consul.

    replay.py BASE_URL FILE [--env NAME] [--area A] [--only TEXT] [--core] [--timeout S] [-v] [--list]

BASE_URL   http://127.0.0.1:8500, or several, separated by commas, for scenarios
           with more than one agent (a step's "at" counts them from 0).
FILE       consul.json.gz or one like it. "environments" in it says how the server
           must be configured; the replayer runs the scenarios of one environment:
           the one named by --env, or the one that the server looks like.

How to read the file: README.md. Standard library only.
"""
import argparse
import base64
import collections
import gzip
import http.client
import http.server
import json
import re
import sys
import threading
import time
import urllib.parse

KINDS = {
    "index": r"\d+",
    "old": r"\d+",  # an index from before the scenario: no order, the newest one counts
    "number": r"-?\d+",
    "digits": r"\d+",  # text made of digits; index, number and float are JSON numbers
    "float": r"-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?",
    "uuid": r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}",
    "time": r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)",
    "hash": r"[A-Za-z0-9+/=]+",
    "duration": r"[0-9hmsµun.]+",
    "address": r"[0-9A-Za-z_.\-\[\]:]+:\d+",
    "text": r".*",
    "target": r"127\.0\.0\.1:\d+",
}
NUMERIC = {"index": int, "old": int, "number": int, "float": float}
HOLE = re.compile(r"\{\{(\w+)(?::(\w+))?\}\}")
MANAGEMENT = "11111111-2222-3333-4444-555555555555"


# --- the target of HTTP and TCP checks -------------------------------------------------
class Target(http.server.BaseHTTPRequestHandler):
    """Answers /status/N with status N and body `status N`; echoes what /echo was sent."""

    protocol_version = "HTTP/1.1"

    def answer(self):
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        status = 200
        if self.path.startswith("/status/"):
            status = int(self.path.split("/")[2])
            body = b"status %d\n" % status
        elif self.path == "/echo":
            body = b"%s %s x-probe=%s" % (self.command.encode(), body, self.headers.get("X-Probe", "").encode())
        elif self.path == "/big":
            body = b"0123456789" * 1000
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_GET = do_POST = do_PUT = do_HEAD = answer

    def log_message(self, *args):
        pass


def start_target():
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Target)
    server.daemon_threads = True
    server.handle_error = lambda request, address: None  # checks hang up as they like
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return "127.0.0.1:%d" % server.server_port


# --- sending ---------------------------------------------------------------------------
Response = collections.namedtuple("Response", "status headers body seconds")


def send(base, method, path, headers=None, body=None, timeout=60, stream=False):
    url = urllib.parse.urlsplit(base)
    conn = http.client.HTTPConnection(url.hostname, url.port, timeout=timeout)
    began = time.monotonic()
    try:
        conn.putrequest(method, path, skip_accept_encoding=True)
        for name, value in (headers or {}).items():
            conn.putheader(name, value)
        if body is not None:
            conn.putheader("Content-Length", str(len(body)))
        elif method in ("PUT", "POST", "DELETE"):
            conn.putheader("Content-Length", "0")
        conn.endheaders()
        if body:
            try:
                conn.send(body)
            except (BrokenPipeError, ConnectionResetError):
                pass  # refused before all was read: the answer may still be there
        answer = conn.getresponse()
        data = b"" if stream else answer.read()
        names = {}
        for name, value in answer.getheaders():
            names[name.lower()] = value
        return Response(answer.status, names, data, time.monotonic() - began)
    finally:
        conn.close()


# --- placeholders ----------------------------------------------------------------------
class Mismatch(Exception):
    pass


def fill(template, bound):
    """A request's text or JSON with its placeholders replaced by what they stand for."""
    if isinstance(template, dict):
        return {fill(k, bound): fill(v, bound) for k, v in template.items()}
    if isinstance(template, list):
        return [fill(v, bound) for v in template]
    if not isinstance(template, str):
        return template

    def value(hole):
        name = hole.group(0)
        if name not in bound:
            raise Mismatch("%s is not known (an earlier answer lacked it)" % name)
        return str(bound[name])

    whole = HOLE.fullmatch(template)
    if whole and whole.group(1) in NUMERIC:
        return NUMERIC[whole.group(1)](value(whole))
    return HOLE.sub(value, template)


def bind(hole, kind, name, value, bound):
    if name is None:
        return
    if kind != "old" and hole in bound and str(bound[hole]) != str(value):
        raise Mismatch("%s was %s before, is %s here" % (hole, bound[hole], value))
    bound[hole] = value


def match_text(template, actual, bound, where):
    pattern, names, end = "", [], 0
    for hole in HOLE.finditer(template):
        if hole.group(1) not in KINDS:
            continue
        pattern += re.escape(template[end:hole.start()]) + "(" + KINDS[hole.group(1)] + ")"
        names.append(hole)
        end = hole.end()
    pattern += re.escape(template[end:])
    found = re.fullmatch(pattern, actual, re.S)
    if not found:
        raise Mismatch("%s: expected %s, got %s" % (where, short(template), short(actual)))
    for hole, value in zip(names, found.groups()):
        try:
            bind(hole.group(0), hole.group(1), hole.group(2), value, bound)
        except Mismatch as error:
            raise Mismatch("%s: %s" % (where, error)) from None


def short(value):
    text = value if isinstance(value, str) else json.dumps(value)
    return text if len(text) <= 300 else text[:300] + "... (%d)" % len(text)


def match(template, actual, bound, where, unordered=False):
    """Compare parsed JSON with its template; fill `bound`; raise Mismatch at the first difference."""
    if isinstance(template, str) and HOLE.search(template):
        whole = HOLE.fullmatch(template)
        if whole and whole.group(1) == "any":
            return
        if whole and whole.group(1) in NUMERIC:
            if isinstance(actual, bool) or not isinstance(actual, (int, float)):
                raise Mismatch("%s: expected a number, got %s" % (where, short(actual)))
            if whole.group(1) != "float" and not isinstance(actual, int):
                raise Mismatch("%s: expected an integer, got %s" % (where, short(actual)))
            try:
                bind(whole.group(0), whole.group(1), whole.group(2), actual, bound)
            except Mismatch as error:
                raise Mismatch("%s: %s" % (where, error)) from None
            return
        if not isinstance(actual, str):
            raise Mismatch("%s: expected text, got %s" % (where, short(actual)))
        match_text(template, actual, bound, where)
    elif isinstance(template, dict):
        if not isinstance(actual, dict):
            raise Mismatch("%s: expected an object, got %s" % (where, short(actual)))
        keys = {k: (fill(k, bound) if HOLE.search(k) else k) for k in template}
        if "..." in keys:  # "...": further fields may be there
            keys.pop("...")
            extra = set()
        else:
            extra = set(actual) - set(keys.values())
        missing = set(keys.values()) - set(actual)
        if missing or extra:
            raise Mismatch("%s: %s" % (where, "; ".join(
                ["lacks " + ", ".join(sorted(missing))] * bool(missing)
                + ["has besides " + ", ".join(sorted(extra))] * bool(extra))))
        for key, real in keys.items():
            match(template[key], actual[real], bound, "%s.%s" % (where, key), unordered)
    elif isinstance(template, list):
        if not isinstance(actual, list):
            raise Mismatch("%s: expected a list, got %s" % (where, short(actual)))
        if len(template) != len(actual):
            raise Mismatch("%s: expected %d items, got %d: %s" % (where, len(template), len(actual), short(actual)))
        if unordered and len(template) > 1:
            match_any_order(template, actual, bound, where)
        else:
            for i, (left, right) in enumerate(zip(template, actual)):
                match(left, right, bound, "%s[%d]" % (where, i), unordered)
    elif type(template) is not type(actual) and not (
            isinstance(template, (int, float)) and isinstance(actual, (int, float))
            and not isinstance(template, bool) and not isinstance(actual, bool)) or template != actual:
        raise Mismatch("%s: expected %s, got %s" % (where, short(template), short(actual)))


def match_any_order(template, actual, bound, where):
    """Items may come in any order: try, and take back what a wrong pairing bound."""
    if not template:
        return
    first, last = None, None
    for i, item in enumerate(actual):
        trial = dict(bound)
        try:
            match(template[0], item, trial, "%s[*]" % where, True)
            match_any_order(template[1:], actual[:i] + actual[i + 1:], trial, where)
        except Mismatch as error:
            first, last = first or error, error
            continue
        bound.update(trial)
        return
    raise first or last


def request_body(step, bound, saved):
    body = step.get("body")
    if body is None:
        return None
    if "json" in body:
        return json.dumps(fill(body["json"], bound)).encode()
    if "text" in body:
        return fill(body["text"], bound).encode()
    if "base64" in body:
        return base64.b64decode(body["base64"])
    if "repeat" in body:
        return body["repeat"][0].encode() * body["repeat"][1]
    return saved[body["saved"]]


def compare(step, answer, bound, headers):
    """All differences between a step's recorded answer and a real one."""
    wrong = []

    def check(what):
        try:
            what()
        except Mismatch as error:
            wrong.append(str(error))

    want = step["answer"]
    if answer.status != want["status"]:
        wrong.append("status: expected %d, got %d %s" % (want["status"], answer.status, short(answer.body[:200].decode("latin-1"))))
        return wrong
    body = want.get("body")
    text = answer.body.decode("utf-8", "replace")
    if body is None:
        if answer.body and not step.get("stream"):
            wrong.append("body: expected none, got %s" % short(text))
    elif "json" in body:
        try:
            parsed = json.loads(text)
        except ValueError:
            wrong.append("body: expected JSON, got %s" % short(text))
        else:
            check(lambda: match(body["json"], parsed, bound, "body", step.get("unordered", False)))
            if body.get("indent"):
                laid = json.dumps(parsed, indent=body["indent"], ensure_ascii=False) + "\n"
                if laid != text:
                    wrong.append("body: not indented by %d with a newline at the end" % body["indent"])
    elif "text" in body:
        check(lambda: match_text(body["text"], text, bound, "body"))
    elif "base64" in body:
        if answer.body != base64.b64decode(body["base64"]):
            wrong.append("body: other bytes")
    elif "starts" in body:
        if not answer.body.startswith(base64.b64decode(body["starts"])):
            wrong.append("body: starts with other bytes")
    for name in headers:
        expected, actual = want["headers"].get(name), answer.headers.get(name.lower())
        if expected is None and actual is None or expected == "{{any}}":
            continue
        if expected is None or actual is None:
            wrong.append("header %s: expected %s, got %s" % (name, expected, actual))
        else:
            check(lambda: match_text(expected, actual, bound, "header " + name))
    if step.get("woken") in (True, False):
        woken = answer.seconds < 0.9 * step["wait"]
        if woken != step["woken"]:
            wrong.append("blocking: expected %s, got %s after %.2f s of %.2f s" % (
                "an early answer" if step["woken"] else "no answer before the wait ends",
                "one" if woken else "none", answer.seconds, step["wait"]))
    return wrong


# --- scenarios -------------------------------------------------------------------------
class Runner:
    def __init__(self, bases, data, target=None, timeout=60):
        self.bases, self.headers, self.timeout = bases, data["headers"], timeout
        self.target = target or start_target()

    def run(self, scenario, report):
        """report(number, step, [difference, ...]) once a step."""
        self.bound, self.saved, self.seen = {"{{target}}": self.target}, {}, {}
        self.count = 0
        self.steps(scenario["steps"], report)
        order = sorted((int(HOLE.fullmatch(k).group(2)), int(v), k) for k, v in self.bound.items()
                       if k.startswith("{{index:"))
        for (_, low, a), (_, high, b) in zip(order, order[1:]):
            if low >= high:
                later = max(self.seen.get(a, (0, None)), self.seen.get(b, (0, None)), key=lambda x: x[0])
                report(later[0], later[1], ["indexes: %s (%d) should be greater than %s (%d)" % (b, high, a, low)], True)

    def steps(self, steps, report):
        for step in steps:
            self.count += 1
            number = self.count
            if "pause" in step:
                time.sleep(step["pause"])
                self.count -= 1
                continue
            if "while" in step:
                box = []
                thread = threading.Thread(target=lambda: box.append(self.once(step)), daemon=True)
                thread.start()
                time.sleep(0.4)
                self.steps(step["while"], report)
                thread.join()
                wrong, bound = box[0]
            else:
                end = time.monotonic() + min(step.get("within", 0), self.timeout)
                while True:
                    wrong, bound = self.once(step)
                    if not wrong or time.monotonic() > end:
                        break
                    time.sleep(0.1)
            for name in bound:
                if name not in self.bound:
                    self.seen[name] = (number, step)
            # keep what was bound even after a difference, so that one fault is told once
            for name, value in bound.items():
                if name.startswith("{{old:"):
                    self.bound[name] = value
                self.bound.setdefault(name, value)
            report(number, step, wrong)

    def once(self, step):
        bound = dict(self.bound)
        try:
            answer = send(self.bases[step.get("at", 0)], step["method"], fill(step["path"], bound),
                          fill(step.get("headers", {}), bound), request_body(step, bound, self.saved),
                          timeout=15 + step.get("wait", 0) * 1.1, stream=step.get("stream", False))
        except Mismatch as error:
            return [str(error)], {}
        except (OSError, http.client.HTTPException) as error:
            return ["no answer: %r" % error], {}
        if "while" in step:
            bound = dict(self.bound)
        if "save" in step:
            self.saved[step["save"]] = answer.body
        return compare(step, answer, bound, self.headers), bound


def reset(base):
    """Back to an empty server between scenarios (best effort; what is missing is skipped)."""
    auth = {"X-Consul-Token": MANAGEMENT}

    def get(path):
        try:
            answer = send(base, "GET", path, auth)
            return json.loads(answer.body) if answer.status == 200 else []
        except (OSError, ValueError, http.client.HTTPException):
            return []

    def do(method, path, body=None):
        try:
            send(base, method, path, auth, json.dumps(body).encode() if body is not None else None)
        except (OSError, http.client.HTTPException):
            pass

    me = get("/v1/agent/self")
    me = me["Config"]["NodeName"] if me else "node1"
    for check in get("/v1/agent/checks") or []:
        do("PUT", "/v1/agent/check/deregister/" + urllib.parse.quote(check))
    for service in get("/v1/agent/services") or []:
        do("PUT", "/v1/agent/service/deregister/" + urllib.parse.quote(service))
    do("DELETE", "/v1/kv/?recurse")  # before the sessions, which would leave lock delays
    for session in get("/v1/session/list"):
        do("PUT", "/v1/session/destroy/" + session["ID"])
    for query in get("/v1/query"):
        do("DELETE", "/v1/query/" + query["ID"])
    members = {member["Name"] for member in get("/v1/agent/members")} | {me}
    for node in get("/v1/catalog/nodes"):
        if node["Node"] not in members:
            do("PUT", "/v1/catalog/deregister", {"Node": node["Node"]})
    here = get("/v1/catalog/node/" + me)
    for service in (here and here.get("Services") or {}):
        if service != "consul":
            do("PUT", "/v1/catalog/deregister", {"Node": me, "ServiceID": service})
    for token in get("/v1/acl/tokens"):
        if token["AccessorID"] != "00000000-0000-0000-0000-000000000002" and "Master Token" not in token["Description"]:
            do("DELETE", "/v1/acl/token/" + token["AccessorID"])
    for kind, plural in (("role", "roles"), ("policy", "policies")):
        for item in get("/v1/acl/" + plural):
            if item["Name"] != "global-management":
                do("DELETE", "/v1/acl/%s/%s" % (kind, item["ID"]))


def looks_like(base):
    try:
        answer = send(base, "GET", "/v1/acl/token/self", {"X-Consul-Token": MANAGEMENT})
    except (OSError, http.client.HTTPException) as error:
        sys.exit("%s: %s" % (base, error))
    return {200: "acl", 403: "bootstrap"}.get(answer.status, "plain")


def main():
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("base")
    parser.add_argument("file")
    parser.add_argument("--env")
    parser.add_argument("--area")
    parser.add_argument("--only", help="scenarios whose name has this text")
    parser.add_argument("--core", action="store_true", help="leave out the scenarios marked as detail (odd corners, mistakes)")
    parser.add_argument("--timeout", type=float, default=60, help="seconds to wait for what settles (default: as recorded)")
    parser.add_argument("-v", action="store_true", help="print scenarios as they run")
    parser.add_argument("--list", action="store_true", help="print the scenarios and stop")
    parser.add_argument("--no-reset", action="store_true")
    args = parser.parse_args()
    with gzip.open(args.file, "rt") as file:
        data = json.load(file)
    bases = args.base.rstrip("/").split(",")
    env = args.env or (None if args.list else looks_like(bases[0]))
    runner = Runner(bases, data, timeout=args.timeout)
    good, total, skipped = collections.Counter(), collections.Counter(), collections.Counter()
    for scenario in data["scenarios"]:
        if (args.area not in (None, scenario["area"]) or (args.only or "") not in scenario["name"]
                or args.core and scenario.get("detail")):
            continue
        if args.list:
            print("%-10s %-10s %s" % (scenario["env"], scenario["area"], scenario["name"]))
            continue
        if scenario["env"] != env:
            skipped[scenario["env"]] += 1
            continue
        if args.v:
            print("-- %s: %s" % (scenario["area"], scenario["name"]), flush=True)
        if not args.no_reset:
            for base in bases:
                reset(base)
        area = scenario["area"]

        def report(number, step, wrong, extra=False):
            if not extra:
                total[area] += 1
                good[area] += not wrong
            for line in wrong:
                print("%s / %s / %d: %s %s\n    %s" % (area, scenario["name"], number, step["method"] if step else "",
                                                      short(step["path"]) if step else "", line), flush=True)
            if extra and wrong:
                good[area] -= 1

        runner.run(scenario, report)
    for area in total:
        print("%-12s %4d of %4d exchanges as recorded" % (area, good[area], total[area]))
    if total:
        print("%-12s %4d of %4d (environment %s)" % ("all", sum(good.values()), sum(total.values()), env))
    for other, count in skipped.items():
        print("not run: %d scenarios of environment %s" % (count, other))
    return 0 if good == total else 1


if __name__ == "__main__":
    sys.exit(main())
