//! Warnings about service settings that are ignored or applied differently.

/// An ordered list of warnings without duplicates.
#[derive(Debug, Default)]
pub struct Warnings(Vec<String>);

impl Warnings {
    pub fn add(&mut self, message: impl Into<String>) {
        let message = message.into();
        if !self.0.contains(&message) {
            self.0.push(message);
        }
    }

    /// Adds a warning about a key of a Compose service.
    pub fn add_for_service(&mut self, service: &str, key: &str, text: &str) {
        self.add(format!("services.{service}.{key}: {text}"));
    }

    pub fn into_messages(self) -> Vec<String> {
        self.0
    }
}
