-- Every deployment runs this file. Add a block for each change, and never edit an earlier one.
-- The tasks of the previous release still serve afterwards, so a change must not break them.

set client_min_messages = warning;
create table if not exists migrations (version integer primary key);
select coalesce(max(version), 0) as version from migrations \gset

select :version < 1 as due \gset
\if :due
    create role app;
    create table notes (id bigint generated always as identity primary key, text text not null);
    grant select, insert on notes to app;
    grant select on migrations to app;
    insert into migrations values (1);
\endif
