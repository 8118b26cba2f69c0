//! Sectors of the economy.

use minicbor::{Decode, Encode};

/// A sector of Directive (EU) 2022/2555 (NIS2), annexes I and II.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Sector {
    /// Energy.
    #[n(0)]
    Energy,
    /// Transport.
    #[n(1)]
    Transport,
    /// Banking.
    #[n(2)]
    Banking,
    /// Financial market infrastructures.
    #[n(3)]
    FinancialMarket,
    /// Health.
    #[n(4)]
    Health,
    /// Drinking water.
    #[n(5)]
    DrinkingWater,
    /// Waste water.
    #[n(6)]
    WasteWater,
    /// Digital infrastructure.
    #[n(7)]
    DigitalInfrastructure,
    /// ICT service management between businesses.
    #[n(8)]
    IctServices,
    /// Public administration.
    #[n(9)]
    PublicAdministration,
    /// Space.
    #[n(10)]
    Space,
    /// Postal and courier services.
    #[n(11)]
    Postal,
    /// Waste management.
    #[n(12)]
    Waste,
    /// Chemicals.
    #[n(13)]
    Chemicals,
    /// Food.
    #[n(14)]
    Food,
    /// Manufacturing.
    #[n(15)]
    Manufacturing,
    /// Digital providers.
    #[n(16)]
    DigitalProviders,
    /// Research.
    #[n(17)]
    Research,
}
