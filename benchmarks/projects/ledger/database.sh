[ -d /tmp/data ] || initdb --no-sync -U postgres /tmp/data
echo host all all all trust > /tmp/data/pg_hba.conf
# With the default, the first load would leave a log as large as the table.
exec postgres -D /tmp/data -h 0.0.0.0 -k "" -c max_wal_size=80MB -c min_wal_size=32MB
