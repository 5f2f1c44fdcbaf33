-- The routines that execute the store's requests.
--
-- A client sends each request as one statement, and `write` commits before it returns anything.
-- The database therefore never waits for a client while it holds the write lock.
-- JSON carries bytes as hexadecimal text.

CREATE OR REPLACE FUNCTION "shoal".milliseconds(at timestamptz) RETURNS bigint
LANGUAGE sql STABLE AS $$
    SELECT floor(extract(epoch FROM at) * 1000)::bigint
$$;

CREATE OR REPLACE FUNCTION "shoal".clock() RETURNS bigint LANGUAGE sql AS $$
    SELECT (date_part('epoch', clock_timestamp()) * 1000)::bigint
$$;

CREATE OR REPLACE FUNCTION "shoal".is_under(key bytea, prefix bytea) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$
    SELECT substr(key, 1, length(prefix)) = prefix
$$;

-- The approximate size of a row of the history.
CREATE OR REPLACE FUNCTION "shoal".size(key bytea, previous bytea) RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$
    SELECT 200::bigint + 4 * length(key) + coalesce(length(previous), 0)
$$;

CREATE OR REPLACE FUNCTION "shoal".state() RETURNS TABLE (head "shoal".head, is_recovered boolean)
LANGUAGE sql STABLE AS $$
    SELECT h, EXISTS (
        SELECT FROM "shoal".recovered
        WHERE started = pg_postmaster_start_time() AND relation = h.tableoid
    ) FROM "shoal".head h ORDER BY generation DESC LIMIT 1
$$;

CREATE OR REPLACE FUNCTION "shoal".lease(wanted bytea)
RETURNS TABLE (place tid, ttl bigint, expires bigint)
LANGUAGE sql STABLE AS $$
    -- With `id = wanted`, the index on `expires` would provide the order too.
    SELECT ctid, ttl, expires FROM "shoal".leases WHERE id BETWEEN wanted AND wanted
    ORDER BY id DESC, expires DESC LIMIT 1
$$;

-- The committed transactions whose jobs are not all keys yet.
CREATE OR REPLACE FUNCTION "shoal".pending(head "shoal".head) RETURNS SETOF "shoal".commits
LANGUAGE sql STABLE AS $$
    SELECT * FROM "shoal".commits WHERE xid = ANY (head.open_xids)
    UNION ALL
    SELECT * FROM "shoal".commits WHERE xid >= head.next_xid
$$;

CREATE OR REPLACE FUNCTION "shoal".bytes(op jsonb, field text) RETURNS bytea
LANGUAGE sql IMMUTABLE AS $$
    SELECT decode(op ->> field, 'hex')
$$;

CREATE OR REPLACE FUNCTION "shoal".entry(k "shoal".keys, with_value boolean) RETURNS json
LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN k.key IS NOT NULL THEN json_build_array(
        encode(k.key, 'hex'), CASE WHEN with_value THEN encode(k.value, 'hex') ELSE '' END,
        k.flags, k.created, k.modified, k.version, encode(k.owner, 'hex'), k.ttl, k.expires) END
$$;

-- The keys from `low` to `high` as of revision `rev`.
CREATE OR REPLACE FUNCTION "shoal".snapshot(low bytea, high bytea, rev bigint, is_past boolean)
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

-- Tells watchers what to read: [since, revision, time until the next poll, changed keys or null for
-- any]. A poll deletes what has expired, and admits the jobs of `enqueue`, which notifies nobody.
CREATE OR REPLACE FUNCTION "shoal".hint(since bigint, head "shoal".head, now bigint) RETURNS json
LANGUAGE plpgsql STABLE AS $$
DECLARE
    names text[] := ARRAY(
        SELECT encode(substr(key, 1, 100), 'hex') FROM (
            (SELECT key FROM "shoal".history WHERE revision > since ORDER BY revision LIMIT 33)
            UNION ALL
            SELECT prefix FROM "shoal".pending(head)
        ) changed LIMIT 33);
BEGIN
    RETURN json_build_array(since, head.revision, least(head.due - now, 1000), CASE
        WHEN cardinality(names) < 33 AND since BETWEEN head.compacted AND head.revision THEN names
    END);
END $$;

-- Returns [revision, events]: about 1,000 events or 4 MiB, in whole revisions.
CREATE OR REPLACE FUNCTION "shoal".events(low bytea, high bytea, since bigint, head "shoal".head)
RETURNS json LANGUAGE plpgsql STABLE AS $$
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
CREATE OR REPLACE FUNCTION "shoal".list(
    op jsonb, low bytea, high bytea, rev bigint, is_past boolean
) RETURNS json LANGUAGE plpgsql STABLE AS $$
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
    queue bytea;
    tickets "shoal".keys[];
BEGIN
    IF sort = 'create' AND NOT is_past THEN queue := "shoal".wait_queue(low); END IF;
    IF high <= overlay(queue PLACING '0' FROM length(queue)) THEN
        tickets := ARRAY(
            SELECT k FROM "shoal".tickets(queue, rev) k WHERE key >= low AND key < high
            ORDER BY direction * k.created, key);
        OPEN selected NO SCROLL FOR SELECT * FROM unnest(tickets);
    ELSIF sort <> 'key' THEN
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
        total := cardinality(tickets);
        IF total IS NULL THEN
            SELECT count(*) INTO total FROM "shoal".snapshot(low, high, rev, is_past);
        END IF;
    END IF;
    RETURN json_build_array(entries, more, total);
END $$;

-- Returns the keys, each cut after the first separator that follows the prefix.
CREATE OR REPLACE FUNCTION "shoal".names(
    op jsonb, low bytea, high bytea, rev bigint, is_past boolean
) RETURNS json LANGUAGE plpgsql STABLE AS $$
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
CREATE OR REPLACE FUNCTION "shoal".compare(op jsonb) RETURNS json LANGUAGE plpgsql STABLE AS $$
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
CREATE OR REPLACE FUNCTION "shoal".query(op jsonb, head "shoal".head, now bigint) RETURNS json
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
    WHEN 'free' THEN result := "shoal".count_free(op, head);
    WHEN 'check' THEN RETURN "shoal".compare(op);
    END CASE;
    RETURN json_build_array('ok', result, rev, is_past);
END $$;

-- Numbers the branches of a transaction and of those nested in it, and returns the ones to run.
-- Transaction n (from 1) has the branches 2n (then) and 2n + 1 (otherwise).
CREATE OR REPLACE FUNCTION "shoal".branches(op jsonb) RETURNS int[] LANGUAGE plpgsql STABLE AS $$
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
CREATE OR REPLACE FUNCTION "shoal".change(
    op jsonb, rev bigint, now bigint, written bigint,
    OUT result json, OUT changes bigint, OUT size bigint, OUT due bigint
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
    size := 0;
    IF is_put OR op ?| '{cas, version}' THEN
        SELECT * INTO old FROM "shoal".keys WHERE key = low;
        result := CASE
            WHEN NOT (FOUND OR is_put) THEN NULL
            WHEN NOT (FOUND OR op ? 'value') THEN '"missing"'
            WHEN (op -> 'cas')::bigint <> coalesce(old.modified, 0) THEN '"cas"'
            WHEN (op -> 'version')::bigint <> coalesce(old.version, 0) THEN '"version"'
        END;
        IF result IS NULL AND op ->> 'owner' IS NOT NULL THEN
            PERFORM FROM "shoal".lease("shoal".bytes(op, 'owner')) WHERE ttl IS NOT NULL;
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
            INSERT INTO "shoal".history
            SELECT rev, key, (op -> 'cause')::int, now, k, change.written, true FROM gone
            ON CONFLICT (revision, key) DO UPDATE SET cause = excluded.cause, is_deletion = true
        )
        SELECT count(*), coalesce(sum("shoal".size(key, (k).value)), 0), json_build_array('ok',
            count(*), json_agg("shoal".entry(k, true) ORDER BY key) FILTER (WHERE with_previous))
        INTO changes, size, result FROM gone;
        RETURN;
    END IF;
    new := old;
    new.key := low;
    new.value := coalesce("shoal".bytes(op, 'value'), old.value);
    new.flags := coalesce((op -> 'flags')::numeric, old.flags, 0);
    IF op ? 'owner' THEN new.owner := "shoal".bytes(op, 'owner'); END IF;
    IF op ? 'ttl' THEN new.ttl := op ->> 'ttl'; END IF;
    IF op ? 'force' OR new IS DISTINCT FROM old THEN
        INSERT INTO "shoal".history VALUES (rev, low, 0, now, old, change.written)
        ON CONFLICT (revision, key) DO UPDATE SET cause = 0, is_deletion = false;
        changes := 1;
        size := "shoal".size(low, old.value);
        new.created := coalesce(old.created, rev);
        new.modified := rev;
        new.version := coalesce(old.version + (old.modified < rev)::int, 1);
    END IF;
    due := now + new.ttl;
    new.expires := due;
    IF old.key IS NULL THEN
        INSERT INTO "shoal".keys VALUES (new.*);
        IF "shoal".wait_queue(low) IS NOT NULL THEN
            PERFORM "shoal".cache_tickets("shoal".wait_queue(low), rev - 1);
        END IF;
    ELSE
        UPDATE "shoal".keys SET value = new.value, flags = new.flags, modified = new.modified,
            version = new.version, owner = new.owner, ttl = new.ttl, expires = due
        WHERE key = low;
    END IF;
    result := json_build_array('ok', "shoal".entry(new, NOT op ? 'value'), old.key IS NULL,
        CASE WHEN with_previous THEN "shoal".entry(old, true) END);
END $$;

-- Deletes the expired leases with their keys, and up to 1,000 expired keys, as one revision.
-- Here and in `compact`, the lower bounds skip the deleted rows that a long transaction keeps.
CREATE OR REPLACE FUNCTION "shoal".expire(INOUT head "shoal".head, now bigint)
LANGUAGE plpgsql AS $$
DECLARE
    ended bytea[];
    changes bigint;
    size bigint;
BEGIN
    WITH gone AS (DELETE FROM "shoal".leases WHERE expires BETWEEN head.due AND now RETURNING id)
    SELECT array_agg(id) INTO ended FROM gone;
    WITH gone AS (
        DELETE FROM "shoal".keys k WHERE key = ANY (
            ARRAY(SELECT key FROM "shoal".keys WHERE owner = ANY (ended)) || ARRAY(
                SELECT key FROM "shoal".keys WHERE expires BETWEEN head.due AND now
                ORDER BY expires LIMIT 1000))
        RETURNING key, owner, k
    ), logged AS (
        INSERT INTO "shoal".history SELECT head.revision + 1, key,
            CASE WHEN owner = ANY (ended) THEN 3 ELSE 4 END, now, k, head.written, true FROM gone
    )
    SELECT count(*), sum("shoal".size(key, (k).value)) INTO changes, size FROM gone;
    head.revision := head.revision + (changes > 0)::int;
    head.changes := head.changes + changes;
    head.written := head.written + coalesce(size, 0);
    head.due := least(
        (SELECT min(expires) FROM "shoal".leases WHERE expires > now),
        (SELECT min(expires) FROM "shoal".keys WHERE expires >= head.due));
END $$;

-- Discards the changes that are neither among the last 10,000 nor from the last five minutes, and
-- those before the last 64 MiB. The latest revision stays.
CREATE OR REPLACE FUNCTION "shoal".compact(INOUT head "shoal".head, now bigint)
LANGUAGE plpgsql AS $$
DECLARE
    before bigint := head.compacted;
    kept bigint;
BEGIN
    IF (SELECT at FROM "shoal".history WHERE revision > before ORDER BY revision LIMIT 1)
        < now - 300000
    THEN
        SELECT revision INTO kept FROM "shoal".history WHERE revision > before
        ORDER BY revision DESC OFFSET 9999 LIMIT 1;
        head.compacted := greatest(before, (
            SELECT max(revision) FROM (
                SELECT revision, at FROM "shoal".history WHERE revision > before AND revision < kept
                ORDER BY revision LIMIT head.changes + 10000
            ) oldest WHERE at < now - 300000));
    END IF;
    IF head.written > 67108864 THEN
        head.compacted := greatest(head.compacted, coalesce((
            SELECT revision FROM "shoal".history
            WHERE revision > before AND written >= head.written - 67108864 ORDER BY revision LIMIT 1
        ), head.revision) - 1);
    END IF;
    DELETE FROM "shoal".history WHERE revision > before AND revision <= head.compacted;
    head.changes := 0;
END $$;

-- Deletes what is no longer needed. This scans whole tables, so it runs every ten minutes.
CREATE OR REPLACE FUNCTION "shoal".sweep(INOUT head "shoal".head, now bigint) LANGUAGE plpgsql AS $$
DECLARE
    passes tid[] := ARRAY(SELECT ctid FROM "shoal".guard_passes LIMIT 100000);
BEGIN
    DELETE FROM "shoal".guard_passes WHERE ctid = ANY (passes);
    IF FOUND THEN UPDATE "shoal".recovered SET started = started; END IF;  -- see `misses_pass`
    DELETE FROM "shoal".receipts WHERE at < now - 3600000;
    DELETE FROM "shoal".history WHERE revision <= head.compacted;
    DELETE FROM "shoal".guards WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM "shoal".guards WHERE at < now - 86400000
        ORDER BY at LIMIT 100000 FOR UPDATE SKIP LOCKED));
    DELETE FROM "shoal".cursors;
    DELETE FROM "shoal".ticket_cache WHERE revision < head.compacted;
    head.swept := now - CASE cardinality(passes) WHEN 100000 THEN 599000 ELSE 0 END;
END $$;

-- Loading a dump changes the table's OID or the system identifier.
CREATE OR REPLACE FUNCTION "shoal".timeline() RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    RETURN concat_ws('/', (pg_control_system()).system_identifier,
        left(pg_walfile_name(pg_current_wal_lsn()), 8), '"shoal".head'::regclass::oid);
EXCEPTION WHEN OTHERS THEN  -- managed services may refuse these functions
    RETURN 'unknown';
END $$;

-- Whether the database may lack writes that were acknowledged on the timeline `previous`.
CREATE OR REPLACE FUNCTION "shoal".has_diverged(previous text) RETURNS boolean LANGUAGE sql AS $$
    SELECT previous = 'unknown' OR previous <> "shoal".timeline()
$$;

-- Runs before the first request after a restart, a promotion or a restore. Its commit also
-- replicates any write that the restart made visible before a standby had acknowledged it.
CREATE OR REPLACE FUNCTION "shoal".recover(INOUT head "shoal".head, now bigint, is_restored boolean)
LANGUAGE plpgsql AS $$
DECLARE
    owned bigint;
BEGIN
    IF is_restored OR "shoal".has_diverged(head.timeline) THEN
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
    head.timeline := "shoal".timeline();
    head.updates := head.updates + 1;  -- a commit that logs nothing waits for no standby
    head.next_xid := 0;  -- transaction IDs may have started again
    head.open_xids := '{}';
    DELETE FROM "shoal".recovered;
    INSERT INTO "shoal".recovered VALUES (pg_postmaster_start_time(), '"shoal".head'::regclass);
END $$;

-- Executes reads in one snapshot. Returns null if they must go through `write` instead, because
-- a recovery or an expiry is due, or because of `must_admit`.
-- The settings keep a plan that was made for an empty table usable for a large one.
CREATE OR REPLACE FUNCTION "shoal".read(ops jsonb) RETURNS json LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan SET lock_timeout = '1250ms' AS $$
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
        wanted := "shoal".bytes(ops -> 0, 'low');
    END IF;
    IF position('/jobs'::bytea IN wanted) = 0 THEN
        -- The most frequent request takes one query.
        RETURN (
            SELECT json_build_array(json_build_array('ok',
                (SELECT "shoal".entry(k, true) FROM "shoal".keys k WHERE key = wanted),
                (s.head).revision, false))
            FROM "shoal".state() s WHERE is_recovered AND ((s.head).due <= now) IS NOT TRUE);
    END IF;
    SELECT (s.head).* INTO head FROM "shoal".state() s WHERE is_recovered;
    IF NOT FOUND OR head.due <= now THEN RETURN NULL; END IF;
    IF EXISTS (SELECT FROM "shoal".pending(head)) AND "shoal".must_admit(ops, head, now) THEN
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
CREATE OR REPLACE FUNCTION "shoal".transact(
    op jsonb, INOUT head "shoal".head, now bigint, OUT result json
) LANGUAGE plpgsql AS $$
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
            done := "shoal".change(step, head.revision + 1, now, head.written);
            result := done.result;
            draft.changes := draft.changes + done.changes;
            draft.revision := head.revision + (draft.changes > head.changes)::int;
            draft.written := draft.written + done.size;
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

-- The body of `write`. Returns null if it has only caught up on expiry or on added jobs, and must
-- be called again. Two waits of `lock_timeout` take less than the client's `ATTEMPT_TIME`.
CREATE OR REPLACE FUNCTION "shoal".apply(ops jsonb, caller uuid, call bigint) RETURNS json
LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan SET lock_timeout = '1250ms' AS $$
DECLARE
    unused text;  -- an assignment is faster than PERFORM
    state record;
    now bigint;
    h "shoal".head;
    c "shoal".cursors;
    is_behind boolean := false;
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
    SELECT * INTO state FROM "shoal".state() LEFT JOIN (
        SELECT ctid AS receipt, number FROM "shoal".receipts WHERE sender = caller
        ORDER BY generation DESC LIMIT 1
    ) last ON true;
    IF NOT FOUND THEN  -- the client reconnects, and then restores the row of an empty store
        RAISE serialization_failure USING MESSAGE = 'the table "head" is empty';
    END IF;
    h := state.head;
    IF NOT state.is_recovered THEN h := "shoal".recover(h, now, false); END IF;
    IF h.due <= now THEN h := "shoal".expire(h, now); END IF;
    IF (h.due <= now) IS NOT TRUE AND EXISTS (SELECT FROM "shoal".pending(h)) THEN
        done := "shoal".admit(h, now);
        h := done.head;
        IF done.has_more THEN is_behind := "shoal".awaits_jobs(ops, h); END IF;
    END IF;
    IF state.number >= call THEN
        -- This is the replicated write that confirms the first attempt.
        UPDATE "shoal".receipts SET at = now WHERE ctid = state.receipt
        RETURNING results INTO response;
    ELSIF (is_behind OR h.due <= now) IS NOT TRUE THEN
        FOR n IN 0 .. jsonb_array_length(ops) - 1 LOOP
            op := ops -> n;
            IF op ? 'append' THEN  -- the key contains the current revision
                op := op || jsonb_build_object('low', concat(op ->> 'low',
                    encode(lpad(h.revision::text, 20, '0')::bytea, 'hex'), op ->> 'append'));
            END IF;
            CASE op ->> 'op'
            WHEN 'put', 'delete' THEN
                done := "shoal".change(op, h.revision + 1, now, h.written);
                h.revision := h.revision + (done.changes > 0)::int;
                h.changes := h.changes + done.changes;
                h.written := h.written + done.size;
                h.due := least(h.due, done.due);
                outputs := outputs || done.result;
            WHEN 'txn' THEN
                done := "shoal".transact(op, h, now);
                h := done.head;
                outputs := outputs || done.result;
            WHEN 'claim' THEN
                IF c.prefix <> "shoal".bytes(op, 'low') THEN
                    unused := "shoal".save_cursor(c);
                END IF;
                done := "shoal".claim(op, "shoal".rewind(op, c, h), h, now);
                c := done.c;
                h := done.head;
                outputs := outputs || done.result;
            WHEN 'grant' THEN
                INSERT INTO "shoal".leases VALUES (
                    "shoal".bytes(op, 'id'), (op -> 'ttl')::bigint, now + (op -> 'ttl')::bigint);
                h.due := least(h.due, now + (op -> 'ttl')::bigint);
                outputs := outputs || to_json(true);
            WHEN 'renew' THEN
                UPDATE "shoal".leases SET expires = greatest(expires, now + ttl)
                WHERE ctid = (SELECT place FROM "shoal".lease("shoal".bytes(op, 'id')))
                    AND ttl IS NOT NULL;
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
        IF c.prefix IS NOT NULL THEN unused := "shoal".save_cursor(c); END IF;
        IF state.receipt IS NOT NULL THEN
            UPDATE "shoal".receipts
            SET number = call, generation = call / 32, at = now, results = response
            WHERE ctid = state.receipt;
        ELSIF caller IS NOT NULL THEN
            INSERT INTO "shoal".receipts VALUES (caller, call, now, response, call / 32);
        END IF;
    END IF;
    IF h.changes >= 1000
        OR h.written > 67108864 AND h.written / 4194304 > (state.head).written / 4194304
    THEN
        h := "shoal".compact(h, now);
    END IF;
    IF abs(now - h.swept) > 600000 THEN h := "shoal".sweep(h, now); END IF;
    IF h IS DISTINCT FROM state.head THEN
        UPDATE "shoal".head SET revision = h.revision, compacted = h.compacted,
            changes = h.changes, due = h.due, timeline = h.timeline, written = h.written,
            swept = h.swept, next_xid = h.next_xid, open_xids = h.open_xids,
            updates = h.updates + 1, generation = (h.updates + 1) / 32
        WHERE generation = h.generation;
    END IF;
    -- A paused listener must not fill the server's notification queue, which would fail commits.
    IF h.revision > (state.head).revision AND pg_notification_queue_usage() < 0.1 THEN
        unused := pg_notify(h.channel, "shoal".hint((state.head).revision, h, now)::text);
    END IF;
    RETURN response;
END $$;

-- Executes operations at most once for each `sender` and `number`, and commits them durably.
CREATE OR REPLACE PROCEDURE "shoal".write(ops jsonb, sender uuid, number bigint, INOUT results json)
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
