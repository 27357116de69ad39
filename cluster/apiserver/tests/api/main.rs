//! Tests of the API server from its clients' point of view.

mod admission;
mod agent;
mod aggregation;
mod apply;
mod audit;
mod certificates;
mod common;
mod connect;
mod custom;
mod http;
mod identities;
mod lagging;
mod member;
mod objects;
mod outside;
mod policy;
mod quotas;
mod requests;
mod reviews;
mod services;
mod tokens;
mod usage;
mod versions;
mod watches;
mod webhooks;
mod yaml;
