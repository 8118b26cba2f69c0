-- The tables of a lake, for the Hive connector of Trino. Replace LAKE with its location, such as s3://cresset/analytics.
--
-- Every table begins with the same columns:
--   object_uuid, object_version  the object that the row is from
--   hub, country, log, leaf      who shared that version, and its entry in their log; null if the origin must not be named
--   shared_at                    the time of that entry, or of its arrival if the origin must not be named; all times are UTC
--   tlp, pap                     the labels of the row
--   marking                      a JSON array of tags with those labels and every further condition, such as a destroy-by time

-- One row for each object. shared_at is that of its first version; tags is a JSON array.
CREATE TABLE IF NOT EXISTS objects (
  object_uuid varchar, object_version bigint, hub varchar, country varchar, log varchar, leaf bigint,
  shared_at timestamp, tlp varchar, pap varchar, marking varchar,
  format varchar, title varchar, creator varchar, tags varchar
) WITH (format = 'PARQUET', external_location = 'LAKE/objects');

-- One row for each observable that a value states (`domain|ip` states two), in canonical form. Texts and rules have one row
-- without. value is as it was written, cut at 8 KiB. shared_at is that of the first version that is not older than the value.
CREATE TABLE IF NOT EXISTS observables (
  object_uuid varchar, object_version bigint, hub varchar, country varchar, log varchar, leaf bigint,
  shared_at timestamp, tlp varchar, pap varchar, marking varchar,
  attribute_uuid varchar, type varchar, value varchar, observable varchar, kind varchar, to_detect boolean,
  first_seen timestamp, last_seen timestamp, modified timestamp, valid_until timestamp
) WITH (format = 'PARQUET', external_location = 'LAKE/observables');

-- kind is seen, false-positive or expired. reporter is a hub; shared_at is when the sighting reached this one.
CREATE TABLE IF NOT EXISTS sightings (
  object_uuid varchar, object_version bigint, hub varchar, country varchar, log varchar, leaf bigint,
  shared_at timestamp, tlp varchar, pap varchar, marking varchar,
  sighting_uuid varchar, attribute_uuid varchar, kind varchar, seen_at timestamp, reporter varchar
) WITH (format = 'PARQUET', external_location = 'LAKE/sightings');

-- event is the whole event in JSON.
CREATE TABLE IF NOT EXISTS intelmq_events (
  object_uuid varchar, object_version bigint, hub varchar, country varchar, log varchar, leaf bigint,
  shared_at timestamp, tlp varchar, pap varchar, marking varchar,
  time_source timestamp, feed varchar, classification varchar, malware varchar, source_ip varchar, source_fqdn varchar,
  source_url varchar, source_country varchar, source_asn bigint, event varchar
) WITH (format = 'PARQUET', external_location = 'LAKE/intelmq_events');

-- The newest version of each alert; document is all of it in JSON. shared_at is that of its first version.
CREATE TABLE IF NOT EXISTS alerts (
  object_uuid varchar, object_version bigint, hub varchar, country varchar, log varchar, leaf bigint,
  shared_at timestamp, tlp varchar, pap varchar, marking varchar,
  kind varchar, severity varchar, title varchar, cleared boolean, exercise boolean, aware_at timestamp, document varchar
) WITH (format = 'PARQUET', external_location = 'LAKE/alerts');

-- One row for each version of an object, up to the first 64 and the last 65. `cresset log prove LEAF --log LOG` proves it.
CREATE TABLE IF NOT EXISTS provenance (
  object_uuid varchar, object_version bigint, hub varchar, country varchar, log varchar, leaf bigint,
  shared_at timestamp, tlp varchar, pap varchar, marking varchar,
  is_current boolean, stored_at timestamp, leaf_hash varchar
) WITH (format = 'PARQUET', external_location = 'LAKE/provenance');

-- One row for each topic that an object names, and each marking under which it does. kind is actor, malware, campaign, technique,
-- vulnerability or product. topic is the same in every format and spelling, such as technique:T1059.001; name is as it was written.
-- shared_at is that of the object's first version.
CREATE TABLE IF NOT EXISTS topics (
  object_uuid varchar, object_version bigint, hub varchar, country varchar, log varchar, leaf bigint,
  shared_at timestamp, tlp varchar, pap varchar, marking varchar,
  kind varchar, topic varchar, name varchar
) WITH (format = 'PARQUET', external_location = 'LAKE/topics');
