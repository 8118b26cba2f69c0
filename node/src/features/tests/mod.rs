//! Tests of the gateways that need a whole node behind them.

mod connector;
mod https;
