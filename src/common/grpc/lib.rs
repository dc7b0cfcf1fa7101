//! gRPC on a connection that is already open, for BuildKit, CSI and probes.
//!
//! ```ignore
//! let socket = UnixStream::connect(path).await?;
//! let info: NodeInfo = orc_grpc::call_once(socket, "/csi.v1.Node/NodeGetInfo", &()).await?;
//! ```

pub mod health;
mod transport;

pub use crate::transport::{
    Call, Channel, Connection, Driver, Handler, Messages, call_once, decode, encode,
    receiver_stream, reply, serve, status,
};
