-- Shoal's tables and routines. Apply this script in one transaction.
--
-- A client sends each request as one statement, and `write` commits before it returns anything.
-- The database therefore never waits for a client while it holds the write lock.
-- Times are Unix milliseconds on the database's clock. JSON carries bytes as hexadecimal text.

DO $$ BEGIN
    -- IF NOT EXISTS would need the CREATE privilege on the database even if the schema exists.
    IF to_regnamespace('"shoal"') IS NULL THEN CREATE SCHEMA "shoal"; END IF;
END $$;

-- One row.
CREATE TABLE "shoal".head (
    version int NOT NULL,       -- of this schema
    revision bigint NOT NULL,
    compacted bigint NOT NULL,  -- history holds every change after this revision
    changes bigint NOT NULL,    -- since the last compaction
    due bigint,                 -- nothing expires earlier
    timeline text,              -- on which the revisions were issued
    channel text NOT NULL       -- random, because any role may listen and the payloads name keys
);
ALTER TABLE "shoal".head REPLICA IDENTITY FULL;  -- or a publication would forbid updates
INSERT INTO "shoal".head VALUES (1, 1, 0, 0, NULL, NULL, 'shoal_' || md5(gen_random_uuid()::text));

-- The server run in which `recover` has committed. A crash or a promotion empties an unlogged table.
CREATE UNLOGGED TABLE "shoal".recovered (started timestamptz NOT NULL, relation oid NOT NULL);

CREATE TABLE "shoal".keys (
    key bytea PRIMARY KEY,
    value bytea NOT NULL,
    flags numeric NOT NULL,
    created bigint NOT NULL,
    modified bigint NOT NULL,
    version bigint NOT NULL,
    owner bytea,
    ttl bigint,
    expires bigint
);
CREATE INDEX ON "shoal".keys (owner) WHERE owner IS NOT NULL;
CREATE INDEX ON "shoal".keys (expires) WHERE expires IS NOT NULL;

-- An undo log. The entry that a change wrote is the next change's `previous`, or is still in `keys`.
CREATE TABLE "shoal".history (
    revision bigint,
    key bytea,
    cause int NOT NULL,  -- kvstore.Cause
    at bigint NOT NULL,
    previous "shoal".keys,
    PRIMARY KEY (revision, key)
);
CREATE INDEX ON "shoal".history (key, revision);

-- A lease whose ttl is null cannot be renewed.
CREATE TABLE "shoal".leases (id bytea PRIMARY KEY, ttl bigint, expires bigint NOT NULL);

-- The last write of each sender, so that a retry gets the same results.
CREATE TABLE "shoal".receipts (
    sender uuid PRIMARY KEY,
    number bigint NOT NULL,
    at bigint NOT NULL,
    results json NOT NULL
);

CREATE FUNCTION "shoal".clock() RETURNS bigint LANGUAGE sql AS $$
    SELECT (date_part('epoch', clock_timestamp()) * 1000)::bigint
$$;

CREATE FUNCTION "shoal".bytes(op jsonb, field text) RETURNS bytea LANGUAGE sql IMMUTABLE AS $$
    SELECT decode(op ->> field, 'hex')
$$;

CREATE FUNCTION "shoal".entry(k "shoal".keys, with_value boolean) RETURNS json
LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN k.key IS NOT NULL THEN json_build_array(
        encode(k.key, 'hex'), CASE WHEN with_value THEN encode(k.value, 'hex') ELSE '' END,
        k.flags, k.created, k.modified, k.version, encode(k.owner, 'hex'), k.ttl, k.expires) END
$$;

-- The keys from `low` to `high` as of revision `rev`.
CREATE FUNCTION "shoal".snapshot(low bytea, high bytea, rev bigint, is_past boolean)
RETURNS TABLE (key bytea, k "shoal".keys) LANGUAGE sql STABLE AS $$
    -- A condition inside the union would keep the planner from merging the two indexes in order.
    SELECT key, k FROM (
        SELECT key, k, modified, 9223372036854775807 AS replaced, true AS is_current
        FROM "shoal".keys k
        UNION ALL
        SELECT key, previous, (previous).modified, revision, false FROM "shoal".history
    ) versions
    WHERE key >= low AND key < high AND modified <= rev AND replaced > rev
        AND (is_current OR is_past)
$$;

-- Tells watchers what to read: [since, revision, time until `due`, changed keys or null for any].
CREATE FUNCTION "shoal".hint(since bigint, head "shoal".head, now bigint) RETURNS json
LANGUAGE plpgsql STABLE AS $$
DECLARE
    names text[] := ARRAY(
        SELECT encode(substr(key, 1, 100), 'hex') FROM "shoal".history
        WHERE revision > since ORDER BY revision LIMIT 33);
BEGIN
    RETURN json_build_array(since, head.revision, head.due - now, CASE
        WHEN cardinality(names) < 33 AND since BETWEEN head.compacted AND head.revision THEN names
    END);
END $$;

-- Returns [revision, events]: about 1,000 events or 4 MiB, in whole revisions.
CREATE FUNCTION "shoal".events(low bytea, high bytea, since bigint, head "shoal".head) RETURNS json
LANGUAGE plpgsql STABLE AS $$
DECLARE
    change record;
    k "shoal".keys;
    events json[] := '{}';
    size bigint := 0;
BEGIN
    FOR change IN
        SELECT revision, key, cause, (previous).key IS NOT NULL AS existed FROM "shoal".history
        WHERE revision > since AND key >= low AND key < high ORDER BY revision, key
    LOOP
        IF change.revision > since AND size > 4194304 THEN
            RETURN json_build_array(since, events);
        END IF;
        since := change.revision;
        SELECT (previous).* INTO k FROM "shoal".history h
        WHERE h.key = change.key AND revision > since ORDER BY revision LIMIT 1;
        IF NOT FOUND THEN
            SELECT * INTO k FROM "shoal".keys WHERE key = change.key;
        END IF;
        CONTINUE WHEN k.key IS NULL AND NOT change.existed;
        size := size + 4096 + coalesce(length(k.value), 0);
        events := events || json_build_array(
            since, encode(change.key, 'hex'), change.cause, "shoal".entry(k, true));
    END LOOP;
    RETURN json_build_array(head.revision, events);
END $$;

-- Returns [entries, whether a limit left some out, the number of keys in the range].
CREATE FUNCTION "shoal".list(op jsonb, low bytea, high bytea, rev bigint, is_past boolean)
RETURNS json LANGUAGE plpgsql STABLE AS $$
DECLARE
    first bytea := coalesce("shoal".bytes(op, 'first'), low);
    last bytea := coalesce("shoal".bytes(op, 'last'), high);
    sort text := op ->> 'sort';
    direction int := op -> 'direction';
    with_value boolean := op -> 'values';
    room bigint := op ->> 'limit';
    space bigint := op ->> 'max_bytes';
    modified int8range := op ->> 'modified';
    created int8range := op ->> 'created';
    selected refcursor;
    e "shoal".keys;
    entries json[] := '{}';
    more boolean := false;
    total bigint;
BEGIN
    IF sort <> 'key' THEN
        OPEN selected NO SCROLL FOR
        SELECT (k).* FROM "shoal".snapshot(first, last, rev, is_past) ORDER BY
            direction * CASE sort WHEN 'create' THEN (k).created WHEN 'mod' THEN (k).modified
                WHEN 'version' THEN (k).version END,
            CASE WHEN sort = 'value' AND direction > 0 THEN (k).value END,
            CASE WHEN sort = 'value' AND direction < 0 THEN (k).value END DESC,
            key;
    ELSIF direction > 0 THEN
        OPEN selected NO SCROLL FOR
        SELECT (k).* FROM "shoal".snapshot(first, last, rev, is_past) s ORDER BY s.key;
    ELSE
        OPEN selected NO SCROLL FOR
        SELECT (k).* FROM "shoal".snapshot(first, last, rev, is_past) s ORDER BY s.key DESC;
    END IF;
    LOOP
        FETCH selected INTO e;
        EXIT WHEN NOT FOUND;
        CONTINUE WHEN NOT (modified @> e.modified AND created @> e.created);
        room := room - 1;
        space := space - length(e.key) - CASE WHEN with_value THEN length(e.value) ELSE 0 END;
        more := (room < 0 OR space < 0 AND cardinality(entries) > 0) IS TRUE;
        EXIT WHEN more;
        entries := entries || "shoal".entry(e, with_value);
    END LOOP;
    CLOSE selected;
    IF op -> 'count' THEN
        SELECT count(*) INTO total FROM "shoal".snapshot(low, high, rev, is_past);
    END IF;
    RETURN json_build_array(entries, more, total);
END $$;

-- Returns the keys, each cut after the first separator that follows the prefix.
CREATE FUNCTION "shoal".names(op jsonb, low bytea, high bytea, rev bigint, is_past boolean)
RETURNS json LANGUAGE plpgsql STABLE AS $$
DECLARE
    separator bytea := "shoal".bytes(op, 'separator');
    skip int := op -> 'skip';
    room bigint := op ->> 'limit';
    names text[] := '{}';
    name bytea;
    cut int;
BEGIN
    WHILE room IS NULL OR cardinality(names) <= room LOOP
        SELECT key INTO name FROM "shoal".snapshot(low, high, rev, is_past) ORDER BY key LIMIT 1;
        EXIT WHEN NOT FOUND;
        cut := position(separator IN substr(name, skip + 1));
        IF cut > 0 THEN
            name := substr(name, 1, skip + cut + length(separator) - 1);
        END IF;
        names := names || encode(name, 'hex');
        low := name || decode(CASE WHEN cut > 0 THEN 'ff' ELSE '00' END, 'hex');
    END LOOP;
    RETURN to_json(names);
END $$;

-- Returns ["ok", entry], or ["check", the entry that fails the comparison].
CREATE FUNCTION "shoal".compare(op jsonb) RETURNS json LANGUAGE plpgsql STABLE AS $$
DECLARE
    low bytea := "shoal".bytes(op, 'low');
    high bytea := "shoal".bytes(op, 'high');
    target text := op ->> 'target';
    operand bytea := "shoal".bytes(op, 'bytes');
    k "shoal".keys;
BEGIN
    FOR k IN SELECT * FROM "shoal".keys WHERE key >= low AND key < high ORDER BY key LOOP
        IF NOT op -> 'signs' @> to_jsonb(sign(CASE target
            WHEN 'value' THEN byteacmp(k.value, operand)
            WHEN 'owner' THEN byteacmp(coalesce(k.owner, ''), operand)
            ELSE CASE target WHEN 'exists' THEN 1 WHEN 'create' THEN k.created
                WHEN 'mod' THEN k.modified WHEN 'version' THEN k.version WHEN 'flags' THEN k.flags
            END - (op -> 'number')::numeric
        END)) THEN
            RETURN json_build_array('check', "shoal".entry(k, op -> 'values' = 'true'));
        END IF;
    END LOOP;
    RETURN json_build_array(
        CASE WHEN k.key IS NOT NULL OR op -> 'if_empty' = 'true' THEN 'ok' ELSE 'check' END,
        "shoal".entry(k, op -> 'values' = 'true'));
END $$;

-- Executes one read. Like every operation, it returns ["ok" or a refusal's name, ...].
CREATE FUNCTION "shoal".query(op jsonb, head "shoal".head, now bigint) RETURNS json
LANGUAGE plpgsql STABLE AS $$
DECLARE
    low bytea := "shoal".bytes(op, 'low');
    high bytea := "shoal".bytes(op, 'high');
    rev bigint := coalesce((op ->> 'revision')::bigint, head.revision);
    is_past boolean := rev < head.revision;
    result json;
BEGIN
    IF rev < head.compacted THEN
        RETURN json_build_array('compacted', head.compacted);
    ELSIF rev > head.revision THEN
        RETURN json_build_array('future', head.revision);
    END IF;
    CASE op ->> 'op'
    WHEN 'get' THEN
        SELECT "shoal".entry(k, true) INTO result FROM "shoal".snapshot(low, high, rev, is_past);
    WHEN 'count' THEN
        SELECT to_json(count(*)) INTO result FROM "shoal".snapshot(low, high, rev, is_past);
    WHEN 'range' THEN result := "shoal".list(op, low, high, rev, is_past);
    WHEN 'keys' THEN result := "shoal".names(op, low, high, rev, is_past);
    WHEN 'events' THEN result := "shoal".events(low, high, rev, head);
    WHEN 'hint' THEN result := "shoal".hint((op -> 'since')::bigint, head, now);
    WHEN 'check' THEN RETURN "shoal".compare(op);
    END CASE;
    RETURN json_build_array('ok', result, rev, is_past);
END $$;

-- Numbers the branches of a transaction and of those nested in it, and returns the ones to run.
-- Transaction n (from 1) has the branches 2n (then) and 2n + 1 (otherwise).
CREATE FUNCTION "shoal".branches(op jsonb) RETURNS int[] LANGUAGE plpgsql STABLE AS $$
DECLARE
    taken int[] := '{0}';
    txn jsonb;
    branch int;
BEGIN
    FOR n IN 1 .. jsonb_array_length(op -> 'txns') LOOP
        txn := op -> 'txns' -> n - 1;
        CONTINUE WHEN (txn -> 'branch')::int <> ALL (taken);
        branch := 2 * n;
        FOR i IN 0 .. jsonb_array_length(txn -> 'when') - 1 LOOP
            IF "shoal".compare(txn -> 'when' -> i) ->> 0 <> 'ok' THEN
                branch := 2 * n + 1;
                EXIT;
            END IF;
        END LOOP;
        taken := taken || branch;
    END LOOP;
    RETURN taken;
END $$;

-- Executes a put or a deletion as part of revision `rev`.
CREATE FUNCTION "shoal".change(
    op jsonb, rev bigint, now bigint, OUT result json, OUT changes bigint, OUT due bigint
) LANGUAGE plpgsql AS $$
DECLARE
    low bytea := "shoal".bytes(op, 'low');
    high bytea := "shoal".bytes(op, 'high');
    is_put boolean := op ->> 'op' = 'put';
    with_previous boolean := op ? 'previous';
    old "shoal".keys;
    new "shoal".keys;
BEGIN
    changes := 0;
    IF is_put OR op ?| '{cas, version}' THEN
        SELECT * INTO old FROM "shoal".keys WHERE key = low;
        result := CASE
            WHEN NOT (FOUND OR is_put) THEN NULL
            WHEN NOT (FOUND OR op ? 'value') THEN '"missing"'
            WHEN (op -> 'cas')::bigint <> coalesce(old.modified, 0) THEN '"cas"'
            WHEN (op -> 'version')::bigint <> coalesce(old.version, 0) THEN '"version"'
        END;
        IF result IS NULL AND op ->> 'owner' IS NOT NULL THEN
            PERFORM FROM "shoal".leases WHERE id = "shoal".bytes(op, 'owner') AND ttl IS NOT NULL;
            result := CASE WHEN NOT FOUND THEN '"lease"' END;
        END IF;
        IF result IS NOT NULL THEN
            result := json_build_array(result, "shoal".entry(old, true));
            RETURN;
        END IF;
    END IF;
    IF NOT is_put THEN
        WITH gone AS (
            DELETE FROM "shoal".keys k WHERE key >= low AND key < high RETURNING key, k
        ), logged AS (
            INSERT INTO "shoal".history SELECT rev, key, (op -> 'cause')::int, now, k FROM gone
            ON CONFLICT (revision, key) DO UPDATE SET cause = excluded.cause
        )
        SELECT count(*), json_build_array('ok', count(*),
            json_agg("shoal".entry(k, true) ORDER BY key) FILTER (WHERE with_previous))
        INTO changes, result FROM gone;
        RETURN;
    END IF;
    new := old;
    new.key := low;
    new.value := coalesce("shoal".bytes(op, 'value'), old.value);
    new.flags := coalesce((op -> 'flags')::numeric, old.flags, 0);
    IF op ? 'owner' THEN new.owner := "shoal".bytes(op, 'owner'); END IF;
    IF op ? 'ttl' THEN new.ttl := op ->> 'ttl'; END IF;
    IF op ? 'force' OR new IS DISTINCT FROM old THEN
        INSERT INTO "shoal".history VALUES (rev, low, 0, now, old)
        ON CONFLICT (revision, key) DO UPDATE SET cause = 0;
        changes := 1;
        new.created := coalesce(old.created, rev);
        new.modified := rev;
        new.version := coalesce(old.version + (old.modified < rev)::int, 1);
    END IF;
    due := now + new.ttl;
    new.expires := due;
    IF old.key IS NULL THEN
        INSERT INTO "shoal".keys VALUES (new.*);
    ELSE
        UPDATE "shoal".keys SET value = new.value, flags = new.flags, modified = new.modified,
            version = new.version, owner = new.owner, ttl = new.ttl, expires = due
        WHERE key = low;
    END IF;
    result := json_build_array('ok', "shoal".entry(new, NOT op ? 'value'), old.key IS NULL,
        CASE WHEN with_previous THEN "shoal".entry(old, true) END);
END $$;

-- Deletes the expired leases with their keys, and up to 1,000 expired keys, as one revision.
CREATE FUNCTION "shoal".expire(INOUT head "shoal".head, now bigint) LANGUAGE plpgsql AS $$
DECLARE
    ended bytea[];
    changes bigint;
BEGIN
    WITH gone AS (DELETE FROM "shoal".leases WHERE expires <= now RETURNING id)
    SELECT array_agg(id) INTO ended FROM gone;
    WITH gone AS (
        DELETE FROM "shoal".keys k WHERE key = ANY (
            ARRAY(SELECT key FROM "shoal".keys WHERE owner = ANY (ended))
            || ARRAY(SELECT key FROM "shoal".keys WHERE expires <= now ORDER BY expires LIMIT 1000))
        RETURNING key, owner, k
    )
    INSERT INTO "shoal".history
    SELECT head.revision + 1, key, CASE WHEN owner = ANY (ended) THEN 3 ELSE 4 END, now, k FROM gone;
    GET DIAGNOSTICS changes = ROW_COUNT;
    head.revision := head.revision + (changes > 0)::int;
    head.changes := head.changes + changes;
    head.due := least(
        (SELECT min(expires) FROM "shoal".leases), (SELECT min(expires) FROM "shoal".keys));
END $$;

-- Discards the changes that are neither among the last 10,000 nor from the last five minutes.
CREATE FUNCTION "shoal".compact(INOUT head "shoal".head, now bigint) LANGUAGE plpgsql AS $$
DECLARE
    kept bigint := (
        SELECT revision FROM "shoal".history ORDER BY revision DESC OFFSET 9999 LIMIT 1);
BEGIN
    head.compacted := greatest(head.compacted, (
        SELECT max(revision) FROM (
            SELECT revision, at FROM "shoal".history WHERE revision < kept
            ORDER BY revision LIMIT head.changes + 10000
        ) oldest WHERE at < now - 300000));
    DELETE FROM "shoal".history WHERE revision <= head.compacted;
    head.changes := 0;
END $$;

-- Runs before the first request after a restart, a promotion or a restore. Its commit also
-- replicates any write that the restart made visible before a standby had acknowledged it.
CREATE FUNCTION "shoal".recover(INOUT head "shoal".head, now bigint, is_restored boolean)
LANGUAGE plpgsql AS $$
DECLARE
    relation oid := '"shoal".head'::regclass;
    timeline text;
    owned bigint;
BEGIN
    BEGIN
        -- Loading a dump changes the table's OID or the system identifier.
        timeline := concat_ws('/', (pg_control_system()).system_identifier,
            left(pg_walfile_name(pg_current_wal_lsn()), 8), relation);
    EXCEPTION WHEN OTHERS THEN  -- managed services may refuse these functions
        timeline := 'unknown';
    END;
    IF is_restored OR head.timeline = 'unknown' OR head.timeline <> timeline THEN
        -- Unix microseconds outrun any lost revisions. The constant allows for a slow clock.
        head.revision := greatest(head.revision + 10000000, now * 1000);
        -- A holder may not have noticed yet, so its key blocks others until it is released or
        -- expires. With a new creation revision, the key no longer proves the hold.
        UPDATE "shoal".leases SET ttl = NULL;
        UPDATE "shoal".keys k SET created = head.revision + n, modified = head.revision + n
        FROM (
            SELECT key, row_number() OVER (ORDER BY created, key) AS n
            FROM "shoal".keys WHERE owner IS NOT NULL
        ) ranked WHERE k.key = ranked.key;
        GET DIAGNOSTICS owned = ROW_COUNT;
        head.revision := head.revision + owned;
        head.compacted := head.revision;
    END IF;
    head.timeline := timeline;
    UPDATE "shoal".head SET version = version;  -- a commit that logs nothing waits for no standby
    DELETE FROM "shoal".recovered;
    INSERT INTO "shoal".recovered VALUES (pg_postmaster_start_time(), relation);
END $$;

CREATE VIEW "shoal".status AS SELECT head, EXISTS (
    SELECT FROM "shoal".recovered
    WHERE started = pg_postmaster_start_time() AND relation = head.tableoid
) AS is_recovered FROM "shoal".head;

-- Executes reads in one snapshot. Returns null if they must go through `write` instead, because
-- a recovery or an expiry is due.
-- The settings keep a plan that was made for an empty table usable for a large one.
CREATE FUNCTION "shoal".read(ops jsonb) RETURNS json LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan SET lock_timeout = '2s' AS $$
DECLARE
    now bigint := "shoal".clock();
    head "shoal".head;
    wanted bytea;
    op jsonb;
    taken int[];
    steps json[];
    results json[];
BEGIN
    IF pg_is_in_recovery() THEN
        RAISE read_only_sql_transaction USING MESSAGE = 'the server is a standby';
    END IF;
    IF ops -> 1 IS NULL AND ops -> 0 ->> 'op' = 'get' AND NOT ops -> 0 ? 'revision' THEN
        -- The most frequent request takes one query.
        wanted := "shoal".bytes(ops -> 0, 'low');
        RETURN (
            SELECT json_build_array(json_build_array('ok',
                (SELECT "shoal".entry(k, true) FROM "shoal".keys k WHERE key = wanted),
                (s.head).revision, false))
            FROM "shoal".status s WHERE is_recovered AND ((s.head).due <= now) IS NOT TRUE);
    END IF;
    SELECT (s.head).* INTO head FROM "shoal".status s WHERE is_recovered;
    IF NOT FOUND OR head.due <= now THEN
        RETURN NULL;
    END IF;
    FOR n IN 0 .. jsonb_array_length(ops) - 1 LOOP
        op := ops -> n;
        IF op ? 'txns' THEN
            taken := "shoal".branches(op);
            steps := ARRAY(
                SELECT "shoal".query(step, head, now) FROM jsonb_array_elements(op -> 'steps') step
                WHERE (step -> 'branch')::int = ANY (taken));
            results := results || json_build_array('ok', taken, steps);
        ELSE
            results := results || "shoal".query(op, head, now);
        END IF;
    END LOOP;
    RETURN to_json(results);
END $$;

-- Executes a transaction, and rolls it back if a step is refused.
CREATE FUNCTION "shoal".transact(op jsonb, INOUT head "shoal".head, now bigint, OUT result json)
LANGUAGE plpgsql AS $$
DECLARE
    taken int[] := "shoal".branches(op);
    draft "shoal".head := head;
    all_steps jsonb := op -> 'steps';
    step jsonb;
    steps json[] := '{}';
    done record;
    is_refused boolean := false;
BEGIN
    FOR n IN 0 .. jsonb_array_length(all_steps) - 1 LOOP
        step := all_steps -> n;
        CONTINUE WHEN (step -> 'branch')::int <> ALL (taken);
        IF step ->> 'op' IN ('put', 'delete') THEN
            done := "shoal".change(step, head.revision + 1, now);
            result := done.result;
            draft.changes := draft.changes + done.changes;
            draft.revision := head.revision + (draft.changes > head.changes)::int;
            draft.due := least(draft.due, done.due);
        ELSE
            result := "shoal".query(step, draft, now);
        END IF;
        steps := steps || result;
        is_refused := is_refused OR result ->> 0 <> 'ok';
    END LOOP;
    result := json_build_array('ok', taken, steps);
    IF is_refused THEN
        RAISE SQLSTATE 'SH001';
    END IF;
    head := draft;
EXCEPTION WHEN SQLSTATE 'SH001' THEN
END $$;

-- The body of `write`. Returns null if it has only caught up on expiry, and must be called again.
CREATE FUNCTION "shoal".apply(ops jsonb, caller uuid, call bigint) RETURNS json LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan SET lock_timeout = '2s' AS $$
DECLARE
    unused text;  -- an assignment is faster than PERFORM
    state record;
    now bigint;
    h "shoal".head;
    op jsonb;
    done record;
    outputs json[];
    response json;
BEGIN
    IF pg_is_in_recovery() THEN
        RAISE read_only_sql_transaction USING MESSAGE = 'the server is a standby';
    END IF;
    -- Held until the commit is visible, so revisions follow commit order.
    unused := pg_advisory_xact_lock(1936224097, '"shoal".head'::regclass::oid::int);
    now := "shoal".clock();
    SELECT *, EXISTS (SELECT FROM "shoal".receipts WHERE sender = caller AND number >= call)
        AS is_retry
    INTO STRICT state FROM "shoal".status;
    h := state.head;
    IF NOT state.is_recovered THEN h := "shoal".recover(h, now, false); END IF;
    IF h.due <= now THEN h := "shoal".expire(h, now); END IF;
    IF state.is_retry THEN
        -- This is the replicated write that confirms the first attempt.
        UPDATE "shoal".receipts SET at = now WHERE sender = caller RETURNING results INTO response;
    ELSIF (h.due <= now) IS NOT TRUE THEN
        FOR n IN 0 .. jsonb_array_length(ops) - 1 LOOP
            op := ops -> n;
            CASE op ->> 'op'
            WHEN 'put', 'delete' THEN
                done := "shoal".change(op, h.revision + 1, now);
                h.revision := h.revision + (done.changes > 0)::int;
                h.changes := h.changes + done.changes;
                h.due := least(h.due, done.due);
                outputs := outputs || done.result;
            WHEN 'txn' THEN
                done := "shoal".transact(op, h, now);
                h := done.head;
                outputs := outputs || done.result;
            WHEN 'grant' THEN
                INSERT INTO "shoal".leases
                VALUES ("shoal".bytes(op, 'id'), (op -> 'ttl')::bigint, now + (op -> 'ttl')::bigint);
                h.due := least(h.due, now + (op -> 'ttl')::bigint);
                outputs := outputs || to_json(true);
            WHEN 'renew' THEN
                UPDATE "shoal".leases SET expires = greatest(expires, now + ttl)
                WHERE id = "shoal".bytes(op, 'id') AND ttl IS NOT NULL;
                outputs := outputs || to_json(FOUND);
            WHEN 'skip' THEN
                h.revision := greatest(h.revision, now * 1000);
                outputs := outputs || to_json(h.revision);
            WHEN 'restored' THEN
                h := "shoal".recover(h, now, true);
                outputs := outputs || to_json(h.revision);
            ELSE
                outputs := outputs || "shoal".query(op, h, now);
            END CASE;
        END LOOP;
        response := to_json(outputs);
        IF call = 1 THEN
            DELETE FROM "shoal".receipts WHERE at < now - 3600000;
        END IF;
        INSERT INTO "shoal".receipts SELECT caller, call, now, response WHERE caller IS NOT NULL
        ON CONFLICT (sender) DO UPDATE SET number = call, at = now, results = response;
    END IF;
    IF h.changes >= 1000 THEN h := "shoal".compact(h, now); END IF;
    IF h IS DISTINCT FROM state.head THEN
        UPDATE "shoal".head SET revision = h.revision, compacted = h.compacted,
            changes = h.changes, due = h.due, timeline = h.timeline;
    END IF;
    -- A paused listener must not fill the server's notification queue, which would fail commits.
    IF h.revision > (state.head).revision AND pg_notification_queue_usage() < 0.1 THEN
        unused := pg_notify(h.channel, "shoal".hint((state.head).revision, h, now)::text);
    END IF;
    RETURN response;
END $$;

-- Executes operations at most once for each `sender` and `number`, and commits them durably.
CREATE PROCEDURE "shoal".write(ops jsonb, sender uuid, number bigint, INOUT results json)
LANGUAGE plpgsql AS $$
DECLARE
    setting text;
BEGIN
    WHILE results IS NULL LOOP
        IF current_setting('transaction_isolation') <> 'read committed' THEN
            COMMIT;
            SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
        END IF;
        IF current_setting('synchronous_commit') <> 'remote_apply' THEN
            setting := set_config('synchronous_commit', 'on', true);
        END IF;
        -- Only a warning tells the client that the wait for a standby was cancelled.
        setting := set_config('client_min_messages', 'warning', true);
        results := "shoal".apply(ops, sender, number);
        COMMIT;
    END LOOP;
END $$;
