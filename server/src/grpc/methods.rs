//! All methods with their paths and streaming types, read from the descriptors.

use prost_reflect::{DescriptorPool, MethodDescriptor};
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// The services that clients may call: upstream's and our Records service.
const SERVED: [&str; 9] = [
    "etcdserverpb.KV",
    "etcdserverpb.Watch",
    "etcdserverpb.Lease",
    "etcdserverpb.Cluster",
    "etcdserverpb.Maintenance",
    "etcdserverpb.Auth",
    "v3lockpb.Lock",
    "v3electionpb.Election",
    "grpc.health.v1.Health",
];

/// Which side streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// Neither.
    Unary,
    /// The client.
    ClientStream,
    /// The server.
    ServerStream,
    /// Both.
    BothStream,
}

impl Shape {
    /// As metrics name it.
    pub fn name(self) -> &'static str {
        match self {
            Shape::Unary => "unary",
            Shape::ClientStream => "client_stream",
            Shape::ServerStream => "server_stream",
            Shape::BothStream => "bidi_stream",
        }
    }
}

/// An RPC method.
#[derive(Debug, Clone)]
pub struct Method {
    /// Its index in the list.
    pub(crate) index: usize,
    /// The service with its package.
    pub service: String,
    /// The method's name without the service.
    pub name: String,
    /// Which side streams.
    pub shape: Shape,
    pub(crate) descriptor: MethodDescriptor,
}

/// All methods, by path.
#[derive(Debug, Default)]
pub(crate) struct Methods {
    by_path: BTreeMap<String, usize>,
    list: Vec<Method>,
}

impl Methods {
    /// The method of a path such as `/etcdserverpb.KV/Range`.
    pub(crate) fn find(&self, path: &str) -> Option<&Method> {
        self.by_path.get(path).and_then(|index| self.list.get(*index))
    }

    /// All methods.
    pub(crate) fn list(&self) -> &[Method] {
        &self.list
    }
}

/// All methods that are served.
pub(crate) fn methods() -> &'static Methods {
    static METHODS: OnceLock<Methods> = OnceLock::new();
    METHODS.get_or_init(|| {
        // The descriptors are compiled in. If they were broken, no method would be found and tests
        // would fail.
        let pool = crate::gateway::pool();
        let mut methods = Methods::default();
        for name in SERVED {
            let Some(service) = DescriptorPool::get_service_by_name(pool, name) else { continue };
            for descriptor in service.methods() {
                let shape =
                    match (descriptor.is_client_streaming(), descriptor.is_server_streaming()) {
                        (false, false) => Shape::Unary,
                        (true, false) => Shape::ClientStream,
                        (false, true) => Shape::ServerStream,
                        (true, true) => Shape::BothStream,
                    };
                let index = methods.list.len();
                methods.by_path.insert(format!("/{name}/{}", descriptor.name()), index);
                let (service, name) = (name.to_owned(), descriptor.name().to_owned());
                methods.list.push(Method { index, service, name, shape, descriptor });
            }
        }
        methods
    })
}
