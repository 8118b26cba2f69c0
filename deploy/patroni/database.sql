-- The hub's role and database. Run it once, on the primary: sudo -u postgres psql -f database.sql -c '\password cresset'
CREATE ROLE cresset LOGIN;
CREATE DATABASE cresset OWNER cresset;
\connect cresset

-- After an erasure, the hub retires the write-ahead log that holds the destroyed keys. PostgreSQL 14 has no role pg_checkpoint.
GRANT EXECUTE ON FUNCTION pg_switch_wal() TO cresset;
GRANT pg_checkpoint TO cresset;

-- With gateway processes also the following, which shows the hub the queries of all sessions of the cluster.
-- GRANT pg_read_all_stats TO cresset;
