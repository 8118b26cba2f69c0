//! Parquet tables and the static log, in a directory or on S3.
