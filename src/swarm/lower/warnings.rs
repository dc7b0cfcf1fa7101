//! What is asked of a service and is not done, or otherwise: one sentence each.

/// Sentences, each once.
#[derive(Debug, Default)]
pub struct Warnings(Vec<String>);

impl Warnings {
    /// Adds a sentence, unless it was said.
    pub fn say(&mut self, sentence: impl Into<String>) {
        let sentence = sentence.into();
        if !self.0.contains(&sentence) {
            self.0.push(sentence);
        }
    }

    /// Adds a warning about a key of a Compose service.
    pub fn service(&mut self, service: &str, key: &str, text: &str) {
        self.say(format!("services.{service}.{key}: {text}"));
    }

    /// The sentences in order.
    pub fn into_sentences(self) -> Vec<String> {
        self.0
    }
}
