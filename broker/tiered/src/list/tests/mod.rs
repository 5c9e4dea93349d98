//! Tests of the list without a broker. The system tests cover `service` and `leader`.

mod loading;
mod lookups;
mod records;
mod states;
