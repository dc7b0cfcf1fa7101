//! Tests that an attached client gets every byte of a container's output, or an error. `LONG=1` sends 1 GB each time.

use super::project::{cluster, host, run_transcript};
use crate::support::disk::Disk;
use crate::support::lab::Lab;

#[test]
fn a_slow_reader_gets_every_byte() {
    host("../attach/readers");
}

#[test]
fn a_slow_reader_gets_every_byte_from_another_node() {
    cluster("../attach/readers");
}

#[test]
fn output_that_cannot_be_delivered_is_reported() {
    host("../attach/failures");
}

#[test]
fn a_full_disk_takes_nothing_from_a_client() {
    let lab = Lab::new("attach-full");
    let _disk = Disk::new(&lab, 64, &[]);
    lab.import("busybox", "example/busybox:1");
    run_transcript(&lab, "host", "../attach/full_disk");
}
