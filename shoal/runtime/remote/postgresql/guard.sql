-- `guard` runs in the application's transaction, so it takes no lock that the store needs.

-- Whether a row in the caller's snapshot has since been updated or deleted, given its `xmax`.
-- A row lock would tell too, but would delay the store.
CREATE OR REPLACE FUNCTION "shoal".is_outdated(writer xid) RETURNS boolean LANGUAGE sql AS $$
    SELECT CASE WHEN writer <> 0 AND distance < 2147483648
        THEN pg_xact_status((oldest + distance)::text::xid8) = 'committed' ELSE false END
    FROM CAST(pg_snapshot_xmin(pg_current_snapshot())::text AS bigint) oldest,
        int8and(writer::text::bigint - oldest, 4294967295) distance
$$;

-- Returns the prefix of the wait queue in which `fencing` is the holder's token, or raises.
CREATE OR REPLACE FUNCTION "shoal".check_hold(name text, fencing bigint) RETURNS bytea
LANGUAGE plpgsql AS $$
DECLARE
    has_old_snapshot boolean :=
        current_setting('transaction_isolation') IN ('repeatable read', 'serializable');
    hold record;
BEGIN
    -- One statement, so that all of it is from one snapshot.
    SELECT s.head, s.is_recovered, ticket.*, l.ttl, l.expires, NOT EXISTS (
        SELECT FROM "shoal".tickets("shoal".wait_queue(prefix), (s.head).revision)
        WHERE "shoal".is_under(key, prefix) AND created < fencing
    ) AS is_first INTO hold
    FROM "shoal".state() s LEFT JOIN LATERAL (
        SELECT kind, prefix, key, owner, writer
        FROM unnest('{lock, election, semaphore}'::text[]) kind,
            convert_to(name || '.' || kind || '/', 'UTF8') prefix,
            LATERAL (
                SELECT key, owner, xmax AS writer FROM "shoal".keys
                WHERE "shoal".wait_queue(key) = "shoal".wait_queue(prefix) AND created = fencing
                    AND "shoal".is_under(key, prefix)
                LIMIT 1
            ) k
        LIMIT 1
    ) ticket ON true LEFT JOIN "shoal".lease(owner) l ON true;
    IF hold.kind = 'semaphore' OR encode(hold.key, 'escape') LIKE '%.shared' THEN
        RAISE feature_not_supported USING MESSAGE = format(
            '%L is a %s, but a guard needs an exclusive lock or a leadership',
            name, CASE hold.kind WHEN 'semaphore' THEN 'semaphore' ELSE 'shared lock' END);
    END IF;
    IF hold.is_recovered OR NOT "shoal".has_diverged((hold.head).timeline) THEN
        IF hold.is_first AND hold.ttl IS NOT NULL AND hold.expires > "shoal".clock()
            AND NOT (has_old_snapshot AND "shoal".is_outdated(hold.writer))
        THEN
            RETURN hold.prefix;
        END IF;
        IF has_old_snapshot AND (fencing > (hold.head).revision
            OR hold.ttl IS NOT NULL AND hold.expires > "shoal".milliseconds(now()))
        THEN
            RAISE serialization_failure USING MESSAGE = format(
                'the snapshot is too old to show whether %L is held with token %s', name, fencing);
        END IF;
    END IF;
    RAISE SQLSTATE 'SH002' USING MESSAGE = format(
        'the lock or leadership %L is not held with token %s%s', name, fencing,
        CASE WHEN row_security_active('"shoal".keys') THEN ', or row-level security hides it' END);
END $$;

-- A rollback to a savepoint releases the row lock of `guard`, but no session-level advisory lock.
-- In a subtransaction, `guard` therefore also takes two of those in shared mode, as markers:
--
--     (1936224098, xid)                   the transaction has markers
--     (xid # 1936224098, hash of a name)  the transaction has passed the guard of that name
--
-- Nobody waits for a marker. It outlasts its transaction, until the session takes another.
CREATE OR REPLACE FUNCTION "shoal".markers()
RETURNS TABLE (pid int, xid int, hash int, is_open boolean, is_blocked boolean)
LANGUAGE sql STABLE AS $$
    WITH locks AS MATERIALIZED (
        SELECT *, objsubid = 2 AND mode = 'ShareLock' AND locktype = 'advisory' AS is_shared
        FROM pg_locks WHERE locktype IN ('advisory', 'transactionid') OR NOT granted
    )
    SELECT t.pid, t.objid::int, name.objid::int,
        t.objid::text IN (
            SELECT transactionid::text FROM locks WHERE mode = 'ExclusiveLock' AND granted
                AND locktype = 'transactionid'),
        t.pid IN (SELECT pid FROM locks WHERE NOT granted)
    FROM locks t LEFT JOIN locks name
        ON name.is_shared AND name.pid = t.pid AND name.classid::int = t.objid::int # 1936224098
    WHERE t.is_shared AND t.classid = 1936224098
        AND t.database = (SELECT oid FROM pg_database WHERE datname = current_database())
$$;

-- Records a pass of the name with the hash `wanted`. In a subtransaction, also takes its markers.
CREATE OR REPLACE FUNCTION "shoal".mark_passed(wanted int) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    own int := pg_current_xact_id()::text::bigint::bit(32)::int;
    writer int;
    held int[] := '{}';
    ended record;
BEGIN
    INSERT INTO "shoal".guard_passes VALUES (pg_current_xact_id()::text::bigint, wanted)
    ON CONFLICT DO NOTHING RETURNING xmin::text::bigint::bit(32)::int INTO writer;
    IF NOT FOUND OR writer = own THEN RETURN; END IF;
    FOR ended IN
        SELECT xid, is_open, array_agg(hash) AS hashes FROM "shoal".markers()
        WHERE pid = pg_backend_pid() GROUP BY xid, is_open
    LOOP
        IF ended.xid = own THEN
            held := ended.hashes;
        ELSIF NOT ended.is_open THEN
            PERFORM pg_advisory_unlock_shared(ended.xid # 1936224098, hash)
            FROM unnest(ended.hashes) hash;
            PERFORM pg_advisory_unlock_shared(1936224098, ended.xid);
        END IF;
    END LOOP;
    IF wanted = ANY (held) THEN
        RETURN;
    ELSIF cardinality(held) >= 1000 THEN  -- all sessions share the server's lock table
        RAISE program_limit_exceeded USING
            MESSAGE = 'a transaction can guard at most 1,000 names inside savepoints';
    ELSIF cardinality(held) = 0 THEN
        PERFORM pg_advisory_lock_shared(1936224098, own);
    END IF;
    PERFORM pg_advisory_lock_shared(own # 1936224098, wanted);
END $$;

-- Whether a transaction that has committed since the caller's snapshot may have passed the guard of
-- the name with the hash `wanted`. The transactions in `marked` are known to have passed it.
CREATE OR REPLACE FUNCTION "shoal".misses_pass(wanted int, marked int[]) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    seen pg_snapshot := pg_current_snapshot();
    missed bigint[] := ARRAY(
        SELECT id FROM (
            SELECT pg_snapshot_xip(seen)::text::bigint
            UNION ALL
            SELECT generate_series(
                pg_snapshot_xmax(seen)::text::bigint, pg_current_xact_id()::text::bigint)
        ) unseen (id) WHERE pg_xact_status(id::text::xid8) = 'committed');
BEGIN
    IF cardinality(missed) = 0 THEN RETURN false; END IF;
    BEGIN
        -- Unlike a query, a unique index sees the rows that the snapshot lacks.
        INSERT INTO "shoal".guard_passes SELECT unnest(missed), wanted;
        RAISE SQLSTATE 'SH001';
    EXCEPTION
        WHEN unique_violation THEN RETURN true;
        WHEN SQLSTATE 'SH001' THEN
    END;
    -- A crash, `sweep` and the upgrade from level 3 leave earlier transactions without their rows.
    -- Each of them rewrites `recovered`.
    RETURN EXISTS (
        SELECT FROM unnest(missed) id WHERE id::bit(32)::int = ANY (marked) OR NOT EXISTS (
            SELECT FROM "shoal".recovered WHERE NOT "shoal".is_outdated(xmax)
                AND age(xmin) NOT BETWEEN 0 AND age(id::text::xid8::xid)));
END $$;

-- Waits until no other open transaction has a marker with the hash `wanted`. Then raises unless the
-- caller's next statement will see all transactions that have passed the guard.
CREATE OR REPLACE FUNCTION "shoal".await_marked(name text, wanted int) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    own int := pg_current_xact_id()::text::bigint::bit(32)::int;
    began timestamptz := clock_timestamp();
    waited interval;
    must_wait boolean;
    may_deadlock boolean;
    marked int[];
BEGIN
    LOOP
        -- PostgreSQL cannot see this wait. In a cycle of waits, either one of the awaited
        -- transactions waits for a lock, or all have markers.
        SELECT bool_or(is_open AND xid <> own), bool_or(is_open AND (xid = own OR is_blocked)),
            coalesce(marked, array_agg(xid))
        INTO must_wait, may_deadlock, marked
        FROM "shoal".markers() WHERE hash = wanted OR xid = own;
        EXIT WHEN must_wait IS NOT TRUE;
        waited := clock_timestamp() - began;
        IF waited > nullif(current_setting('lock_timeout'), '0')::interval THEN
            RAISE lock_not_available USING MESSAGE = format(
                'lock timeout: an earlier transaction has passed the guard of %L', name);
        ELSIF may_deadlock AND waited > current_setting('deadlock_timeout')::interval THEN
            RAISE serialization_failure USING MESSAGE = format(
                'possible deadlock with an earlier transaction that has passed the guard of %L',
                name);
        END IF;
        PERFORM pg_sleep(least(0.001 + extract(epoch FROM waited) / 4, 0.1));
    END LOOP;
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable')
        AND "shoal".misses_pass(wanted, marked)
    THEN
        RAISE serialization_failure USING MESSAGE = format(
            'the snapshot may lack a transaction that has passed the guard of %L', name);
    END IF;
END $$;

-- Raises unless the lock or leadership `name` is held with the token `fencing`. Transactions of
-- later holders then wait in this function until the caller's transaction has ended.
CREATE OR REPLACE FUNCTION "shoal".guard(name text, fencing bigint) RETURNS void LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    line bytea := "shoal".check_hold(name, fencing);
    hash int := ('x' || encode(sha256('"shoal"' || line), 'hex'))::bit(32)::int;
BEGIN
    -- Only a holder's first transaction locks the row exclusively. A snapshot that includes that
    -- transaction also includes those of all earlier holders.
    PERFORM FROM "shoal".guards g WHERE prefix = line AND g.fencing = guard.fencing FOR SHARE;
    IF NOT FOUND THEN
        INSERT INTO "shoal".guards AS g VALUES (line, guard.fencing, "shoal".clock())
        ON CONFLICT (prefix) DO UPDATE SET fencing = excluded.fencing,
            -- An update of this indexed column is not HOT, and adds an index entry to visit.
            at = CASE WHEN g.at < excluded.at - 3600000 THEN excluded.at ELSE g.at END
        WHERE g.fencing <= excluded.fencing;
        IF NOT FOUND THEN
            RAISE SQLSTATE 'SH002' USING MESSAGE = format(
                'the lock or leadership %L has had a holder after token %s', name, fencing);
        END IF;
        PERFORM "shoal".await_marked(name, hash);
    END IF;
    PERFORM "shoal".check_hold(name, fencing);  -- the hold may have ended during the wait
    PERFORM "shoal".mark_passed(hash);
END $$;
