create table accounts (id int primary key, balance int not null);
insert into accounts select generate_series(1, 5), 200;
create table transfers (id int not null);
