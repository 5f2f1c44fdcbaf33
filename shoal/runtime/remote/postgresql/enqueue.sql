-- `enqueue` runs in the application's transaction, so it takes no lock that the store needs.
-- That includes the server-wide lock of NOTIFY, which is held until the commit is durable.

-- Adds a job if the transaction commits, and returns its ID. Durations are in seconds.
CREATE OR REPLACE FUNCTION "shoal".enqueue(
    queue text,
    value bytea,
    delay double precision DEFAULT 0,
    deduplication_key text DEFAULT NULL,
    deduplication_window double precision DEFAULT 300
) RETURNS text LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan SET search_path = pg_catalog, pg_temp AS $$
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
    RETURN job;
END $$;

-- Without this overload, a string would be parsed as bytea, which changes its backslashes.
CREATE OR REPLACE FUNCTION "shoal".enqueue(
    queue text,
    value text,
    delay double precision DEFAULT 0,
    deduplication_key text DEFAULT NULL,
    deduplication_window double precision DEFAULT 300
) RETURNS text LANGUAGE sql AS $$
    SELECT "shoal".enqueue(
        queue, pg_catalog.convert_to(value, 'UTF8'), delay, deduplication_key, deduplication_window)
$$;
