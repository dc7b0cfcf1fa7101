//! A boxed method behaves like an `async fn`.

use std::fmt::Display;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use orc_async_trait::async_trait;

fn finish<T>(future: impl Future<Output = T>) -> T {
    match std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("nothing waits"),
    }
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<&'static str>>>);

impl Log {
    fn add(&self, entry: &'static str) {
        self.0.lock().expect("lock the log").push(entry);
    }

    fn take(&self) -> Vec<&'static str> {
        std::mem::take(&mut self.0.lock().expect("lock the log"))
    }
}

struct Guard(Log, &'static str);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.add(self.1);
    }
}

#[test]
fn arguments_live_until_the_future_ends() {
    #[async_trait]
    trait Job {
        async fn run(self: Box<Self>, log: &Log, unused: Guard, ignored: Guard, pair: (u8, Guard));
    }

    #[async_trait]
    impl Job for Guard {
        async fn run(self: Box<Self>, log: &Log, _unused: Guard, _: Guard, (n, _): (u8, Guard)) {
            log.add(["body"][usize::from(n)]);
        }
    }

    let log = Log::default();
    let guard = |name| Guard(log.clone(), name);
    let job: Box<dyn Job> = Box::new(guard("self"));
    let future = job.run(&log, guard("unused"), guard("ignored"), (0, guard("pair")));
    assert_eq!(log.take(), [""; 0]);
    finish(future);
    assert_eq!(log.take(), ["body", "pair", "ignored", "unused", "self"]);
}

#[test]
fn methods_borrow_and_coerce() {
    #[async_trait(?Send)]
    trait Parser {
        async fn name(&self, pick: &dyn Fn(&str) -> &str) -> &str;

        async fn parse(&self, mut text: &str) -> Result<Box<dyn Display>, Box<dyn Display>> {
            text = text.trim();
            if text.is_empty() {
                return Err(Box::new(self.name(&|name| &name[..1]).await.to_owned()));
            }
            Ok(Box::new(text.len()))
        }
    }

    #[async_trait(?Send)]
    impl Parser for Rc<str> {
        async fn name(&self, pick: &dyn Fn(&str) -> &str) -> &str {
            pick(self)
        }
    }

    let parser: &dyn Parser = &Rc::<str>::from("name");
    assert_eq!(finish(parser.name(&|name| &name[1..])), "ame");
    let parse = |text| match finish(parser.parse(text)) {
        Ok(value) => format!("ok {value}"),
        Err(error) => format!("error {error}"),
    };
    assert_eq!([parse(" abc "), parse(" ")], ["ok 3", "error n"]);
}
