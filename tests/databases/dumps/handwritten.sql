-- A script with what psql splits with care. Each table must end with two rows.
CREATE TABLE t (n int, note text);
CREATE TABLE journal (n int);
CREATE TABLE copie (note text);
CREATE RULE r AS ON INSERT TO t DO ALSO (
  INSERT INTO journal VALUES (1); -- the first (of two)
  INSERT INTO journal VALUES (2));
CREATE FUNCTION f(bias int) RETURNS int /* a /* nested */ ( */ LANGUAGE sql -- :(
BEGIN ATOMIC
  SELECT CASE WHEN bias < 0 THEN 0 ELSE bias END;
END;
\copy copie FROM stdin
l'été
\\.
\.
BEGIN;
INSERT INTO t VALUES (f(1), E'a\';b');
COPY t FROM stdin; COMMIT;
2	;
\.
