create table lists (id int primary key, items int[]);

-- A recovery fsyncs every file, and the templates have two thirds of them.
update pg_database set datistemplate = false;
drop database template0;
drop database template1;
