-- The routines that read the wait queues of locks, elections and semaphores.
--
-- A ticket's key is random, so a scan by key visits every deleted ticket that a long transaction
-- keeps. These routines scan by creation revision instead, from a cached lower bound.

-- Like `wait_queue_above` in requests.py. An index depends on the result.
CREATE OR REPLACE FUNCTION "shoal".wait_queue(key bytea) RETURNS bytea LANGUAGE sql IMMUTABLE AS $$
    SELECT substr(key, 1, least(
        nullif(position('.lock/' IN key), 0) + 5,
        nullif(position('.election/' IN key), 0) + 9,
        nullif(position('.semaphore/' IN key), 0) + 10))
$$;

-- The keys under the prefix `queue`, which is a result of `wait_queue`, at the current revision.
CREATE OR REPLACE FUNCTION "shoal".tickets(queue bytea, rev bigint) RETURNS SETOF "shoal".keys
LANGUAGE plpgsql STABLE AS $$
DECLARE
    c "shoal".ticket_cache;
BEGIN
    SELECT * INTO c FROM "shoal".ticket_cache WHERE prefix = queue ORDER BY revision DESC LIMIT 1;
    IF (c.revision <= rev) IS NOT TRUE THEN c := ROW(queue, 0, '{}'); END IF;
    RETURN QUERY
    SELECT * FROM "shoal".keys WHERE "shoal".wait_queue(key) = queue AND created = ANY (c.earlier)
    UNION ALL
    SELECT * FROM "shoal".keys WHERE "shoal".wait_queue(key) = queue AND created > c.revision;
END $$;

-- Called for each new ticket. `rev` is the revision before the ticket's.
CREATE OR REPLACE FUNCTION "shoal".cache_tickets(queue bytea, rev bigint) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    place tid;
    cached bigint;
    oldest bigint[];
BEGIN
    SELECT ctid, revision INTO place, cached FROM "shoal".ticket_cache WHERE prefix = queue
    ORDER BY revision DESC LIMIT 1;
    -- A row from before a restore may be ahead of the store, and would hide the new ticket.
    IF (cached > rev) IS NOT TRUE AND random() > 0.125 THEN RETURN; END IF;
    oldest := ARRAY(
        SELECT DISTINCT created FROM "shoal".tickets(queue, rev) WHERE created <= rev
        ORDER BY created LIMIT 100);
    DELETE FROM "shoal".ticket_cache WHERE ctid = place;
    INSERT INTO "shoal".ticket_cache VALUES (queue, coalesce(oldest[100], rev), oldest);
END $$;
