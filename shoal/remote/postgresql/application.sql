-- The functions that applications call in their own transactions. They never take the write lock,
-- and lock no row for which a request of the store would wait.

-- Adds a job if the transaction commits, and returns its ID. Durations are in seconds.
CREATE FUNCTION "shoal".enqueue(
    queue text,
    value bytea,
    delay double precision DEFAULT 0,
    deduplication_key text DEFAULT NULL,
    deduplication_window double precision DEFAULT 300
) RETURNS text LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    problem text := CASE
        WHEN (octet_length(convert_to(queue, 'UTF8')) BETWEEN 1 AND 1948) IS NOT TRUE
            THEN 'the name of a queue must have 1 to 1,948 bytes'
        WHEN value IS NULL THEN 'the value of a job must not be null'
        WHEN length(value) > 524288
            THEN format('the value of a job has %s bytes, but the limit is 524288', length(value))
        WHEN delay > 1e11 THEN format('delay must be at most 1e11 seconds, not %s', delay)
        WHEN deduplication_key = '' THEN 'deduplication_key must not be empty'
        WHEN (deduplication_window BETWEEN 0.001 AND 1e11) IS NOT TRUE THEN format(
            'deduplication_window must be 0.001 to 1e11 seconds, not %L', deduplication_window)
    END;
    called timestamptz := clock_timestamp();
    now bigint := "shoal".milliseconds(called);
    jobs bytea := convert_to(queue || '/jobs', 'UTF8');
    hashed bytea := jobs || decode(
        '.added/' || encode(sha256(convert_to(deduplication_key, 'UTF8')), 'hex'), 'escape');
    writer bigint := pg_current_xact_id()::text;
    h "shoal".head;
    due bigint;
    job text;
BEGIN
    IF problem IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = problem;
    END IF;
    IF hashed IS NOT NULL THEN
        -- `admit` removes the duplicates that this misses. A serializable transaction that read
        -- `incoming` would conflict with all others that add jobs.
        IF current_setting('transaction_isolation') <> 'serializable' THEN
            SELECT id INTO job FROM "shoal".incoming
            WHERE marker = hashed AND "shoal".milliseconds(at) + ttl > now LIMIT 1;
        END IF;
        job := coalesce((
            SELECT encode(k.value, 'escape') FROM "shoal".keys k
            WHERE key = hashed AND expires > now), job);
        IF job IS NOT NULL THEN RETURN nullif(job, ''); END IF;
    END IF;
    SELECT (s.head).* INTO h FROM "shoal".state() s;
    due := CASE WHEN delay > 0 THEN now + ceil(delay * 1000) END;
    -- The microseconds keep the jobs of one transaction in order.
    job := concat(to_char(coalesce(h.revision, 0), 'FM' || repeat('0', 20)), '-',
        lpad(to_hex(coalesce(due, now)), 12, '0'), '7', right(to_char(called, 'US'), 3),
        left(md5(gen_random_uuid()::text), 16));
    INSERT INTO "shoal".incoming VALUES (writer, jobs, called, job,
        jobs || convert_to(
            coalesce('.delayed/' || lpad(due::text, 16, '0') || '/0/', '/') || job, 'UTF8'),
        value, hashed, ceil(deduplication_window * 1000));
    INSERT INTO "shoal".commits VALUES (writer, jobs, now()) ON CONFLICT DO NOTHING;
    IF FOUND AND h.channel IS NOT NULL AND pg_notification_queue_usage() < 0.1 THEN
        -- A hint without a revision. The reads of the watches that it wakes call `admit`.
        PERFORM pg_notify(
            h.channel, json_build_array(0, 0, 0, ARRAY[encode(substr(jobs, 1, 100), 'hex')])::text);
    END IF;
    RETURN job;
END $$;

-- Without this overload, a string would be parsed as bytea, which changes its backslashes.
CREATE FUNCTION "shoal".enqueue(
    queue text,
    value text,
    delay double precision DEFAULT 0,
    deduplication_key text DEFAULT NULL,
    deduplication_window double precision DEFAULT 300
) RETURNS text LANGUAGE sql AS $$
    SELECT "shoal".enqueue(
        queue, convert_to(value, 'UTF8'), delay, deduplication_key, deduplication_window)
$$;

-- Whether a row in the caller's snapshot has since been updated or deleted, given its `xmax`.
-- A row lock would tell too, but would delay the store.
CREATE FUNCTION "shoal".is_outdated(writer xid) RETURNS boolean LANGUAGE sql AS $$
    SELECT CASE WHEN writer <> 0 AND distance < 2147483648
        THEN pg_xact_status((oldest + distance)::text::xid8) = 'committed' ELSE false END
    FROM CAST(pg_snapshot_xmin(pg_current_snapshot())::text AS bigint) oldest,
        int8and(writer::text::bigint - oldest, 4294967295) distance
$$;

-- Returns the prefix of the wait queue in which `fencing` is the holder's token, or raises.
CREATE FUNCTION "shoal".check_hold(name text, fencing bigint) RETURNS bytea LANGUAGE plpgsql AS $$
DECLARE
    has_old_snapshot boolean :=
        current_setting('transaction_isolation') IN ('repeatable read', 'serializable');
    hold record;
BEGIN
    -- One statement, so that all of it is from one snapshot.
    SELECT s.head, s.is_recovered, ticket.*, l.ttl, l.expires, NOT EXISTS (
        SELECT FROM "shoal".keys
        WHERE key >= prefix AND key < prefix || decode('ff', 'hex') AND created < fencing
    ) AS is_first INTO hold
    FROM "shoal".state() s LEFT JOIN LATERAL (
        SELECT kind, prefix, key, owner, writer
        FROM unnest('{lock, election, semaphore}'::text[]) kind,
            convert_to(name || '.' || kind || '/', 'UTF8') prefix,
            LATERAL (
                SELECT key, owner, xmax AS writer FROM "shoal".keys
                WHERE key >= prefix AND key < prefix || decode('ff', 'hex') AND created = fencing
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
        'the lock or leadership %L is not held with token %s', name, fencing);
END $$;

-- Raises unless the lock or leadership `name` is held with the token `fencing`. Transactions of
-- later holders then wait in this function until the caller's transaction has ended.
CREATE FUNCTION "shoal".guard(name text, fencing bigint) RETURNS void LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    line bytea := "shoal".check_hold(name, fencing);
BEGIN
    -- Only a holder's first transaction locks the row exclusively.
    PERFORM FROM "shoal".guards g WHERE prefix = line AND g.fencing = guard.fencing FOR SHARE;
    IF NOT FOUND THEN
        INSERT INTO "shoal".guards AS g VALUES (line, guard.fencing, "shoal".clock())
        ON CONFLICT (prefix) DO UPDATE SET fencing = excluded.fencing, at = excluded.at
        WHERE g.fencing <= excluded.fencing;
        IF NOT FOUND THEN
            RAISE SQLSTATE 'SH002' USING MESSAGE = format(
                'the lock or leadership %L has had a holder after token %s', name, fencing);
        END IF;
    END IF;
    PERFORM "shoal".check_hold(name, fencing);  -- the hold may have ended during the wait
END $$;
