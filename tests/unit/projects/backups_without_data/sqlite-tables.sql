PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE t (a integer primary key autoincrement);
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('t',1);
COMMIT;
