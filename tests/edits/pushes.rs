//! Mixes pushes to a Git source with the commands of a user who also has a checkout.

use crate::generator::Sequence;
use crate::model::{Data, Fault, Service};
use crate::{Command, System};

/// Like [`crate::run`].
pub fn run_with_pushes<S: System>(system: &mut S, seed: u64, rounds: u32) {
    let mut sequence = Sequence::new(system, seed);
    sequence.add_service();
    sequence.add_service();
    let number = sequence.number();
    sequence.service(&format!("s{number}")).data = Some(Data::Beside(number));
    sequence.change_version(None);
    sequence.release_all();
    if !seed.is_multiple_of(3) {
        sequence.hand_over();
    }
    for _ in 0..rounds {
        sequence.environment_step();
        // A source takes over data that is in the user's checkout.
        sequence.release_all();
        sequence.change_version(None);
        sequence.check(&Command::Push);
        for _ in 0..3 {
            sequence.push_step();
        }
        sequence.step();
    }
    sequence.check(&Command::Down);
}

impl<S: System> Sequence<'_, S> {
    fn push_step(&mut self) {
        let (before, name, number) = (self.model.file.clone(), self.pick(), self.number());
        let is_beside = |service: &Service| matches!(service.data, Some(Data::Beside(_)));
        match self.below(9) {
            0 => {
                self.service(&name).fault =
                    [Fault::NoImage, Fault::Unhealthy, Fault::RolledBack][self.below(3)];
            }
            1 => {
                self.service(&name).fault = Fault::Unhealthy;
                self.service(&format!("s{number}")).data = Some(Data::Volume(number));
            }
            2 if before[&name].data.is_some() => {
                self.service(&name).data = Some(Data::Volume(number));
            }
            3 => self.service(&format!("s{number}")).data = Some(Data::Absolute(number)),
            4 => {
                self.model.file.remove(&name);
                *self.service(&format!("s{number}")) = before[&name].clone();
            }
            5 => return self.check(&Command::Push),
            6 if before.values().any(is_beside) => {
                self.service(&format!("s{number}")).data = Some(Data::AllBeside);
            }
            7 if S::IS_LAB => self.service(&name).fault = Fault::Exits,
            _ => self.service(&name).network ^= 1,
        }
        self.change_version(None);
        // A commit that fails must not end the protection.
        let protects = self.protects;
        if self
            .model
            .file
            .values()
            .any(|service| service.fault != Fault::None)
        {
            self.protects = protects.map(|_| false);
        }
        self.check(&Command::Push);
        self.protects = protects;
        self.check_protection();
        if self.model.running != self.model.file {
            // A force push takes the commit back.
            self.model.file = before;
            self.check(&Command::Push);
        }
    }
}
