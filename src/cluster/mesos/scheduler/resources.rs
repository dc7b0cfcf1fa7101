//! Scalar resources, in Mesos' fixed-point arithmetic.

use std::ops::{Add, Sub};

use orc_kube::resources::ResourceList;
use orc_marathon::container::MIB;

pub(super) const NAMES: [&str; 3] = ["cpus", "mem", "disk"];

/// Thousandths of each resource in [`NAMES`]. Sizes are in MiB. Subtraction stops at zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Scalars([u64; 3]);

impl Scalars {
    pub(super) fn new(values: [f64; 3]) -> Self {
        Self(values.map(|value| (value * 1000.0).round() as u64))
    }

    pub(super) fn from_list(list: &ResourceList) -> Self {
        let value = |name| {
            list.get(name)
                .map_or(0.0, |amount| amount.nanos() as f64 / 1e9)
        };
        Self::new([
            value("cpu"),
            value("memory") / MIB,
            value("ephemeral-storage") / MIB,
        ])
    }

    pub(super) fn values(self) -> [f64; 3] {
        self.0.map(|value| value as f64 / 1000.0)
    }

    pub(super) fn contains(self, other: Self) -> bool {
        other - self == Self::default()
    }

    pub(super) fn min(self, other: Self) -> Self {
        self - (self - other)
    }

    pub(super) fn times(self, factor: f64) -> Self {
        Self::new(self.values().map(|value| value * factor))
    }

    /// The largest fraction that this is of any resource of `total`.
    pub(super) fn dominant_share(self, total: Self) -> f64 {
        let shares = self
            .0
            .iter()
            .zip(total.0)
            .map(|(part, total)| *part as f64 / total.max(1) as f64);
        shares.fold(0.0, f64::max)
    }
}

impl Add for Scalars {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self(std::array::from_fn(|index| {
            self.0[index].saturating_add(other.0[index])
        }))
    }
}

impl Sub for Scalars {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(std::array::from_fn(|index| {
            self.0[index].saturating_sub(other.0[index])
        }))
    }
}

impl std::iter::Sum for Scalars {
    fn sum<I: Iterator<Item = Self>>(items: I) -> Self {
        items.fold(Self::default(), Self::add)
    }
}
