create role shop login;
create table if not exists orders (
    id serial primary key, item text, done boolean default false, placed timestamptz default now()
);
-- Without compression, each order needs new space on the disk.
alter table orders alter item set storage external;
grant all on orders, orders_id_seq to shop;
