-- The tables of a lake, for DuckDB. Replace LAKE with its directory, or its s3:// location. trino.sql explains the columns.

CREATE OR REPLACE VIEW objects AS SELECT * FROM read_parquet('LAKE/objects/*.parquet');
CREATE OR REPLACE VIEW observables AS SELECT * FROM read_parquet('LAKE/observables/*.parquet');
CREATE OR REPLACE VIEW sightings AS SELECT * FROM read_parquet('LAKE/sightings/*.parquet');
CREATE OR REPLACE VIEW intelmq_events AS SELECT * FROM read_parquet('LAKE/intelmq_events/*.parquet');
CREATE OR REPLACE VIEW alerts AS SELECT * FROM read_parquet('LAKE/alerts/*.parquet');
CREATE OR REPLACE VIEW provenance AS SELECT * FROM read_parquet('LAKE/provenance/*.parquet');
CREATE OR REPLACE VIEW topics AS SELECT * FROM read_parquet('LAKE/topics/*.parquet');
