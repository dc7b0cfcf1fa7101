//! What is asked of a service and is not done, or otherwise: one sentence each.

/// Sentences, each once.
#[derive(Debug, Default)]
pub(crate) struct Warnings(Vec<String>);

impl Warnings {
    /// Adds a sentence, unless it was said.
    pub(crate) fn say(&mut self, sentence: impl Into<String>) {
        let sentence = sentence.into();
        if !self.0.contains(&sentence) {
            self.0.push(sentence);
        }
    }

    /// The sentences in order.
    pub(crate) fn into_sentences(self) -> Vec<String> {
        self.0
    }
}
