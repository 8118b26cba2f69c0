//! Sectors of the economy.

use minicbor::{Decode, Encode};

/// A sector of Directive (EU) 2022/2555 (NIS2), annexes I and II.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Sector {
    #[n(0)]
    Energy,
    #[n(1)]
    Transport,
    #[n(2)]
    Banking,
    /// Financial market infrastructures.
    #[n(3)]
    FinancialMarket,
    #[n(4)]
    Health,
    #[n(5)]
    DrinkingWater,
    #[n(6)]
    WasteWater,
    #[n(7)]
    DigitalInfrastructure,
    /// ICT service management between businesses.
    #[n(8)]
    IctServices,
    #[n(9)]
    PublicAdministration,
    #[n(10)]
    Space,
    /// Postal and courier services.
    #[n(11)]
    Postal,
    /// Waste management.
    #[n(12)]
    Waste,
    #[n(13)]
    Chemicals,
    #[n(14)]
    Food,
    #[n(15)]
    Manufacturing,
    #[n(16)]
    DigitalProviders,
    #[n(17)]
    Research,
}
