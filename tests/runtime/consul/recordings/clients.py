"""Real clients against a server that claims to be Consul.

    pip install py-consul       # or, in another virtual environment: python-consul2
    clients.py HOST PORT [TOKEN]

Both packages are imported as `consul`; calls that only one of them has are skipped and counted.
Every line passes with py-consul 1.8.0 and python-consul2 0.1.5 on a real Consul 1.10.
Start a fresh server, configured like environment "plain" of consul.json.gz (with TOKEN: "acl").
"""
import sys
import threading
import time

import consul

host, port, token = sys.argv[1], int(sys.argv[2]), sys.argv[3] if len(sys.argv) > 3 else None
NEW = hasattr(consul, "exceptions")  # py-consul; else python-consul2


def connect():
    if NEW and token:  # its own token= is left out by some calls, and refused in a body by others
        client = consul.Consul(host=host, port=port)
        client.http.session.headers["X-Consul-Token"] = token
        return client
    return consul.Consul(host=host, port=port, token=token)


c = connect()
good, bad, skipped = 0, 0, []


def has(path):
    thing = c
    for name in path.split("."):
        thing = getattr(thing, name, None)
    return thing is not None


def expect(what, call, want, needs=None):
    """want: a value, a function that judges, or an exception's name."""
    global good, bad
    if needs and not has(needs):
        skipped.append(needs)
        return None
    try:
        got = call()
    except Exception as error:  # the clients' own exceptions are results too
        got = error
    if isinstance(want, str) and isinstance(got, Exception):
        fine = type(got).__name__ == want
    elif callable(want):
        try:
            fine = not isinstance(got, Exception) and bool(want(got))
        except Exception as error:
            fine, got = False, "%r (while judging: %r)" % (got, error)
    else:
        fine = not isinstance(got, Exception) and got == want
    good, bad = good + fine, bad + (not fine)
    if not fine:
        print("%s\n    got %.300r" % (what, got))
    return got


def soon(call, judge, seconds=8):
    end = time.time() + seconds
    while True:
        got = call()
        if judge(got) or time.time() > end:
            return got
        time.sleep(0.1)


# --- KV
expect("kv: absent", lambda: c.kv.get("py/none")[1], lambda x: x is None)
expect("kv: put", lambda: c.kv.put("py/a", "one"), True)
expect("kv: get decodes", lambda: c.kv.get("py/a")[1]["Value"], b"one")
expect("kv: flags", lambda: (c.kv.put("py/b", "two", flags=7), c.kv.get("py/b")[1]["Flags"])[1], 7)
expect("kv: recurse", lambda: [x["Key"] for x in c.kv.get("py/", recurse=True)[1]], ["py/a", "py/b"])
expect("kv: keys", lambda: c.kv.get("py/", keys=True)[1], ["py/a", "py/b"])
expect("kv: separator", lambda: c.kv.get("p", keys=True, separator="/")[1], ["py/"])
expect("kv: cas 0 on a key that is there", lambda: c.kv.put("py/a", "x", cas=0), False)
expect("kv: cas", lambda: c.kv.put("py/a", "three", cas=c.kv.get("py/a")[1]["ModifyIndex"]), True)
expect("kv: binary", lambda: (c.kv.put("py/bin", b"\x00\xff"), c.kv.get("py/bin")[1]["Value"])[1], b"\x00\xff")
expect("kv: empty value is None", lambda: (c.kv.put("py/e", ""), c.kv.get("py/e")[1]["Value"])[1], lambda x: x is None)
expect("kv: delete with an old cas", lambda: c.kv.delete("py/a", cas=1), False)
expect("kv: consistent", lambda: c.kv.get("py/a", consistency="consistent")[1]["Value"], b"three")
expect("kv: stale", lambda: c.kv.get("py/a", consistency="stale")[1]["Value"], b"three")
expect("kv: unknown datacenter", lambda: c.kv.get("py/a", dc="nowhere"), "ConsulException")


def blocked():
    index, _ = c.kv.get("py/watch")
    threading.Timer(0.3, lambda: connect().kv.put("py/watch", "now")).start()
    began = time.time()
    _, data = c.kv.get("py/watch", index=index, wait="5s")
    return data["Value"], time.time() - began < 3


expect("kv: a blocking read wakes", blocked, (b"now", True))
expect("kv: delete the tree", lambda: (c.kv.delete("py/", recurse=True), c.kv.get("py/", recurse=True)[1]), (True, None))

# --- sessions and locks
s = expect("session: create", lambda: c.session.create(name="py", ttl=30, lock_delay=0), lambda x: len(x) == 36)
expect("session: info", lambda: c.session.info(s)[1], lambda x: x["Name"] == "py" and x["TTL"] == "30s" and x["Behavior"] == "release")
expect("session: list", lambda: [x["ID"] for x in c.session.list()[1]], lambda x: s in x)
expect("session: renew", lambda: c.session.renew(s), lambda x: x["ID"] == s)
expect("lock: acquire", lambda: c.kv.put("py/lock", "me", acquire=s), True)
other = c.session.create(name="other", lock_delay=0)
expect("lock: taken", lambda: c.kv.put("py/lock", "you", acquire=other), False)
expect("lock: holder", lambda: c.kv.get("py/lock")[1]["Session"], s)
expect("lock: release", lambda: c.kv.put("py/lock", "free", release=s), True)
expect("session: destroy", lambda: c.session.destroy(s), True)
expect("session: renew a dead one", lambda: c.session.renew(s), "NotFound")
expect("session: node", lambda: len(c.session.node("node1")[1]), 1)

# --- agent, catalog, health
expect("agent: self", lambda: c.agent.self()["Config"]["NodeName"], "node1")
expect("agent: members", lambda: [m["Name"] for m in c.agent.members()], ["node1"])
expect("agent: register", lambda: c.agent.service.register(
    "web", service_id="web1", port=80, tags=["v1"], check=consul.Check.ttl("30s")), True)
expect("agent: services", lambda: c.agent.services()["web1"]["Port"], 80)
expect("health: not passing yet", lambda: soon(lambda: c.health.service("web")[1], bool) and c.health.service("web", passing=True)[1], [])
expect("agent: pass the check", lambda: c.agent.check.ttl_pass("service:web1", notes="fine"), True)
expect("health: passing", lambda: len(soon(lambda: c.health.service("web", passing=True)[1], bool)), 1)
expect("health: checks", lambda: c.health.checks("web")[1][0]["Output"], "fine")
expect("health: state", lambda: sorted(x["CheckID"] for x in c.health.state("passing")[1]), ["serfHealth", "service:web1"])
expect("health: node", lambda: len(c.health.node("node1")[1]), 2)
expect("catalog: services", lambda: c.catalog.services()[1], {"consul": [], "web": ["v1"]})
expect("catalog: service by tag", lambda: [x["ServicePort"] for x in c.catalog.service("web", tag="v1")[1]], [80])
expect("catalog: nodes", lambda: [x["Node"] for x in c.catalog.nodes()[1]], ["node1"])
expect("catalog: datacenters", c.catalog.datacenters, ["dc1"])
expect("catalog: register", lambda: c.catalog.register("ext", "10.0.0.1", service={"service": "db", "port": 5432}), True)
expect("catalog: node", lambda: c.catalog.node("ext")[1]["Services"]["db"]["Port"], 5432)
expect("catalog: absent node", lambda: c.catalog.node("none")[1], lambda x: x is None)
expect("catalog: deregister", lambda: c.catalog.deregister("ext"), True)
expect("agent: a check of its own", lambda: c.agent.check.register("mem", check=consul.Check.ttl("10s")), True)
expect("agent: fail it", lambda: c.agent.check.ttl_fail("mem", notes="full"), True)
expect("agent: checks", lambda: c.agent.checks()["mem"]["Status"], "critical")
expect("agent: drop it", lambda: c.agent.check.deregister("mem"), True)
expect("agent: maintenance", lambda: (c.agent.maintenance(True, "why"), c.agent.checks()["_node_maintenance"]["Notes"], c.agent.maintenance(False)), (True, "why", True))
expect("agent: deregister", lambda: c.agent.service.deregister("web1"), True)
expect("health: gone", lambda: soon(lambda: c.health.service("web")[1], lambda x: not x), [])

# --- events, coordinates, queries, status, operator, transactions, snapshot
expect("event: fire", lambda: c.event.fire("py-event", "hello")["Name"], "py-event")
expect("event: list", lambda: soon(lambda: c.event.list("py-event")[1], bool)[0]["Payload"], lambda x: x in (b"hello", "aGVsbG8="))
expect("coordinate: datacenters", lambda: c.coordinate.datacenters()[0]["Datacenter"], "dc1")
expect("status: leader is among the peers", lambda: c.status.leader() in c.status.peers(), True)
q = expect("query: create", lambda: c.query.create("consul", name="servers"), lambda x: "ID" in x)
expect("query: execute", lambda: c.query.execute("servers")["Nodes"][0]["Node"]["Node"], "node1")
expect("query: explain", lambda: c.query.explain("servers")["Query"]["Name"], "servers")
expect("query: delete", lambda: c.query.delete(q["ID"]), True)
expect("operator: raft", lambda: c.operator.raft_config()["Servers"][0]["Leader"], True, needs="operator.raft_config")
expect("txn", lambda: c.txn.put([{"KV": {"Verb": "set", "Key": "py/t", "Value": "eA=="}}, {"KV": {"Verb": "get", "Key": "py/t"}}])["Results"][1]["KV"]["Value"], "eA==", needs="txn.put")
image = expect("snapshot: save", lambda: c.snapshot.save() if NEW else c.snapshot.get(), lambda x: x[:2] == b"\x1f\x8b")
if NEW:
    expect("snapshot: restore", lambda: (c.kv.put("py/t", "later"), c.snapshot.restore(image), soon(lambda: c.kv.get("py/t")[1]["Value"], lambda v: v == b"x"))[1:], (True, b"x"))

# --- ACL
if token is None:
    expect("acl: off", lambda: c.acl.policy.list(), "ACLDisabled", needs="acl.policy.list")
else:
    p = expect("acl: policy", lambda: c.acl.policy.create(
        "py-read", rules={"key_prefix": {"py/": {"policy": "read"}}} if NEW else 'key_prefix "py/" { policy = "read" }'), lambda x: x["Name"] == "py-read", needs="acl.policy.create")
    if has("acl.token.read_self"):
        t = expect("acl: token", lambda: c.acl.token.create(policies_name=["py-read"]), lambda x: len(x["SecretID"]) == 36)
    else:
        t = expect("acl: token", lambda: c.acl.tokens.create({"Policies": [{"Name": "py-read"}]}), lambda x: len(x["SecretID"]) == 36, needs="acl.tokens.create")
    if isinstance(t, dict):
        expect("acl: may read", lambda: c.kv.get("py/none", token=t["SecretID"])[1], lambda x: x is None)
        expect("acl: may not write", lambda: c.kv.put("py/x", "1", token=t["SecretID"]), "ACLPermissionDenied")
    expect("acl: unknown token", lambda: c.kv.get("py/x", token="99999999-0000-0000-0000-000000000000"), "ACLPermissionDenied")

print("%d of %d fine, %d calls not in this client%s" % (good, good + bad, len(skipped), ": " + ", ".join(skipped) if skipped else ""))
sys.exit(bad > 0)
