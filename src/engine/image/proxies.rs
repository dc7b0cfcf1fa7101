//! Applies the proxy settings of a request to the image store, and reports the daemon's own.

use orc_host::proxy as host;
use orc_image::images::Images;
use orc_image::registry::proxy::Proxies;

use crate::core::Core;

impl Core {
    /// The image store with the current request's proxies. Call it before spawning a task.
    pub(crate) fn request_images(&self) -> Images {
        let host::Proxies {
            http_proxy,
            https_proxy,
            no_proxy,
        } = host::Proxies::of_request();
        self.images.with_proxies(Proxies {
            http_proxy,
            https_proxy,
            no_proxy,
        })
    }

    /// The daemon's proxies, for display.
    pub(crate) fn masked_proxies(&self) -> host::Proxies {
        let Proxies {
            http_proxy,
            https_proxy,
            no_proxy,
        } = self.images.proxies().masked();
        host::Proxies {
            http_proxy,
            https_proxy,
            no_proxy,
        }
    }
}
