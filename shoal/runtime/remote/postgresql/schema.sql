-- Creates Shoal's tables and routines, or upgrades them in place. Does nothing if they are current.
-- Times are Unix milliseconds on the database's clock.
--
-- A long transaction anywhere in the database keeps every old version of a row, and an index
-- lookup visits all versions with the same key. A row that is updated often therefore has an
-- increasing column in its primary key, and is found by a backward scan.

DO $install$
DECLARE
    caller_timeout text := current_setting('lock_timeout');
    level_query text := $level$
-- include level.sql
    $level$;
    level int := 0;
    readers text[];
    old_routines oid[];
    old_places tid[];
    store pg_class;
    statement text;
BEGIN
-- IF NOT EXISTS would need the CREATE privilege on the database even if the schema exists.
IF to_regnamespace('"shoal"') IS NULL THEN CREATE SCHEMA "shoal"; END IF;

IF to_regclass('"shoal".head') IS NULL THEN
    -- The tables of level 1.

    -- One row.
    CREATE TABLE "shoal".head (
        version int NOT NULL,       -- changes only if older clients must refuse the schema
        revision bigint NOT NULL,
        compacted bigint NOT NULL,  -- history holds every change after this revision
        changes bigint NOT NULL,    -- since the last compaction
        due bigint,                 -- nothing expires earlier
        timeline text,              -- on which the revisions were issued
        channel text NOT NULL       -- random, because any role may listen and payloads name keys
    );
    INSERT INTO "shoal".head
    VALUES (1, 1, 0, 0, NULL, NULL, 'shoal_' || md5(gen_random_uuid()::text));

    -- The server run in which `recover` has committed. A crash or a promotion empties the table.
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

    -- An undo log. The entry that a change wrote is the next change's `previous`, or is in `keys`.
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
ELSE
    -- Requests would wait behind the locks that level 3 takes, so see whether other users leave.
    FOR attempt IN 0 .. 10 LOOP
        EXECUTE level_query INTO level;
        IF level >= 4 THEN RETURN; END IF;
        readers := ARRAY(
            SELECT virtualtransaction FROM pg_locks
            WHERE relation IN ('"shoal".head'::regclass, '"shoal".history'::regclass,
                    '"shoal".leases'::regclass, '"shoal".receipts'::regclass)
                AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
                AND pid IS DISTINCT FROM pg_backend_pid() AND level = 1
                AND (attempt = 0 OR virtualtransaction = ANY (readers)));
        EXIT WHEN cardinality(readers) = 0;
        PERFORM pg_sleep(0.1);
    END LOOP;
    IF cardinality(readers) > 0 THEN
        RAISE lock_not_available USING
            MESSAGE = 'a long transaction, such as pg_dump, is using the tables';
    END IF;
    PERFORM set_config('lock_timeout', '2s', true);
    PERFORM pg_advisory_xact_lock(1936224097, '"shoal".head'::regclass::oid::int);
    EXECUTE level_query INTO level;
    IF level >= 4 THEN
        PERFORM set_config('lock_timeout', caller_timeout, true);
        RETURN;
    END IF;
    PERFORM set_config('lock_timeout', '500ms', true);
    IF level = 1 THEN LOCK "shoal".status; END IF;
    IF EXISTS (SELECT FROM "shoal".head WHERE version <> 1) THEN
        RAISE feature_not_supported USING MESSAGE = 'the schema belongs to a later release';
    END IF;
    DROP FUNCTION IF EXISTS "shoal".change(jsonb, bigint, bigint);
END IF;
SELECT coalesce(array_agg(oid), '{}'), array_agg(ctid) INTO old_routines, old_places
FROM pg_proc WHERE pronamespace = '"shoal"'::regnamespace;

IF level < 3 THEN
    -- The tables of level 3.

    ALTER TABLE "shoal".head
        ADD level int NOT NULL DEFAULT 2,              -- unused, but in the data of 0.5
        ADD updates bigint NOT NULL DEFAULT 0,
        ADD generation bigint NOT NULL DEFAULT 0,      -- updates / 32, so that most updates are HOT
        ADD written bigint NOT NULL DEFAULT 0,         -- the bytes ever added to the history
        ADD swept bigint NOT NULL DEFAULT 0,           -- when `sweep` last ran
        ADD next_xid bigint NOT NULL DEFAULT 0,        -- `commits` has no earlier transactions,
        ADD open_xids bigint[] NOT NULL DEFAULT '{}',  -- except these
        ADD PRIMARY KEY (generation);

    ALTER TABLE "shoal".history
        ADD written bigint NOT NULL DEFAULT 0,  -- before this revision
        ADD is_deletion boolean NOT NULL DEFAULT false;

    ALTER TABLE "shoal".leases DROP CONSTRAINT leases_pkey, ADD PRIMARY KEY (id, expires);
    CREATE INDEX ON "shoal".leases (expires);

    ALTER TABLE "shoal".receipts
        ADD generation bigint NOT NULL DEFAULT 0,  -- number / 32
        DROP CONSTRAINT receipts_pkey,
        ADD PRIMARY KEY (sender, generation);

    -- A cache for `claim`: as of `revision`, a queue had no free key before these positions.
    CREATE UNLOGGED TABLE "shoal".cursors (
        prefix bytea,
        revision bigint,
        claims bytea NOT NULL,
        scheduled bytea,
        next_ready bytea NOT NULL,
        next_scheduled bytea,
        PRIMARY KEY (prefix, revision)
    );

    -- The jobs that `enqueue` has added, until `admit` turns them into keys.
    CREATE TABLE "shoal".incoming (
        xid bigint,
        prefix bytea,  -- of all keys that the queue's jobs can have
        at timestamptz,
        id text,
        key bytea NOT NULL,
        value bytea NOT NULL,
        marker bytea,  -- the key that prevents duplicates
        ttl bigint NOT NULL,
        PRIMARY KEY (xid, prefix, at, id)
    );
    CREATE INDEX ON "shoal".incoming (marker) WHERE marker IS NOT NULL;

    -- One row for each transaction and queue in `incoming`, so that an open transaction with many
    -- jobs costs other requests nothing. A loaded dump may contain the ID of a current transaction.
    CREATE TABLE "shoal".commits (
        xid bigint,
        prefix bytea,
        started timestamptz,  -- `admit` continues from this value of `incoming.at`
        PRIMARY KEY (xid, prefix, started)
    );

    -- The latest fencing token that has passed `guard`, for each lock and election.
    CREATE TABLE "shoal".guards (
        prefix bytea PRIMARY KEY,
        fencing bigint NOT NULL,
        at bigint NOT NULL
    );
    CREATE INDEX ON "shoal".guards (at);

    -- A cache for `tickets`: a wait queue's keys were created after `revision`, or at `earlier`.
    CREATE UNLOGGED TABLE "shoal".ticket_cache (
        prefix bytea,
        revision bigint,
        earlier bigint[] NOT NULL,
        PRIMARY KEY (prefix, revision)
    );

    -- The routines of level 1 read this view first. A call that was waiting during the upgrade
    -- therefore fails before it uses a changed table, and its client retries.
    CREATE FUNCTION "shoal".restart_call() RETURNS boolean LANGUAGE plpgsql AS $$
    BEGIN
        RAISE serialization_failure USING MESSAGE = 'the schema was upgraded during this call';
    END $$;
    CREATE OR REPLACE VIEW "shoal".status AS
    SELECT head, "shoal".restart_call() AS is_recovered FROM "shoal".head;
END IF;

-- The table of level 4. It is unlogged, so publications and their subscribers are unaffected.
-- The table `scratch` of 0.5 stays, because dropping it would wait for the application.

-- The transactions that have passed `guard`, with the hash of each name.
CREATE UNLOGGED TABLE "shoal".guard_passes (xid bigint, hash int, PRIMARY KEY (xid, hash));
UPDATE "shoal".recovered SET started = started;  -- see `misses_pass`

-- include tickets.sql

-- include routines.sql

-- include queues.sql

-- include enqueue.sql

-- include guard.sql

-- OR REPLACE must not have replaced a function of the application.
SELECT proname INTO statement FROM pg_proc
WHERE oid = ANY (old_routines) AND ctid <> ALL (old_places) AND CASE level
    WHEN 0 THEN true
    WHEN 1 THEN proname NOT IN (
        'clock', 'bytes', 'entry', 'snapshot', 'hint', 'events', 'list', 'names', 'compare',
        'query', 'branches', 'expire', 'compact', 'recover', 'read', 'transact', 'apply', 'write')
    ELSE proname IN ('misses_pass', 'must_admit')
END;
IF FOUND THEN
    RAISE duplicate_function USING MESSAGE = format('function %I already exists', statement);
END IF;

-- See stubs.sql.
FOR statement IN
    SELECT p.oid::regprocedure FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
    WHERE n.oid = '"shoal"'::regnamespace AND proname IN ('enqueue', 'guard')
        AND prosrc LIKE '%shoal postgresql sql%' AND pg_has_role(nspowner, 'USAGE')
LOOP
    EXECUTE 'DROP FUNCTION ' || statement;
END LOOP;

-- The new objects get the owner and the privileges of `keys`.
SELECT * INTO store FROM pg_class WHERE oid = '"shoal".keys'::regclass;
FOR statement IN
    WITH objects (kind, name) AS (
        SELECT 'TABLE', '"shoal".' || unnest('{guard_passes}'::text[] || CASE WHEN level < 3
            THEN '{cursors, incoming, commits, guards, ticket_cache}'::text[] END)
        UNION ALL
        SELECT 'ROUTINE', oid::regprocedure::text FROM pg_proc
        WHERE pronamespace = store.relnamespace AND oid <> ALL (old_routines)
    )
    SELECT format('ALTER %s %s OWNER TO %s', kind, name, store.relowner::regrole) FROM objects
    WHERE pg_get_userbyid(store.relowner) <> current_user
    UNION
    SELECT format('GRANT %s ON %s %s TO %s',
        CASE kind WHEN 'TABLE' THEN privilege_type ELSE 'EXECUTE' END, kind, name,
        CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
    FROM objects, aclexplode(store.relacl) WHERE grantee <> store.relowner
    ORDER BY 1
LOOP
    EXECUTE statement;
END LOOP;

IF level < 3 THEN
    -- This calls the function as the table's owner, so it must follow the change of owners.
    CREATE INDEX ON "shoal".keys ("shoal".wait_queue(key), created)
    WHERE "shoal".wait_queue(key) IS NOT NULL;
END IF;

PERFORM set_config('lock_timeout', caller_timeout, true);
END $install$;
