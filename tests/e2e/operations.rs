//! What time, maintenance and damage do to a host or a cluster. The transcripts use the helpers of `project`.

macro_rules! transcripts {
    ($($name:ident: $target:ident;)*) => {
        $(#[test]
        fn $name() {
            super::project::$target(concat!("../operations/", stringify!($name)));
        })*
    };
}

transcripts! {}
