//! The routes of the HTTP front, and the methods that each one supports.
//!
//! Invariant: the routes are exactly the paths in the OpenAPI description, and the files of the
//! console. A test compares them.

use hyper::Method;
use hyper::StatusCode;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{BadPattern, BucketPattern};

use super::console::Resource;
use super::percent;
use super::problem::Problem;
use super::typed::Shape;

/// The resource that a path names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Route {
    /// The front page, with this node's name and the cluster's status.
    Front,
    /// A file of the browser console.
    Console(Resource),
    /// One key.
    Key(Key),
    /// The TTL of one key.
    Ttl(Key),
    /// A lease.
    Lease(Key),
    /// A counter or a collection.
    Typed(Shape, Key),
    /// The type of a key.
    Type(Key),
    /// The keys of a bucket.
    Bucket(String),
    /// The transactions of a serial bucket.
    Transaction(String),
    /// The feed of changes of one bucket, or of all.
    Changes(Option<String>),
    /// The buckets that have keys.
    Buckets,
    /// The rights of the client.
    Access,
    /// The copies of a key, and why its values conflict.
    Explain(Key),
    /// The versions of a key.
    History(Key),
    /// A key as it was at a time.
    Snapshot(Key),
    /// A question about the cluster.
    Cluster(View),
    /// The hottest keys and the slowest recent requests.
    Top,
    /// The list of bucket policies.
    Policies,
    /// The policy for one bucket name or prefix.
    Policy(BucketPattern),
    /// The plan of a ring change.
    Plan,
    /// A ring change.
    Apply,
    /// The health of this node or the cluster.
    Health(Health),
    /// The metrics for Prometheus.
    Metrics,
    /// The main counters of this node.
    Node,
    /// The main counters of all members.
    Nodes,
    /// The OpenAPI description.
    OpenApi,
}

/// A question about the cluster that needs no parameters but those in the query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum View {
    /// Keys with conflicting values.
    Siblings,
    /// The state of the cluster.
    Status,
    /// The members of the cluster.
    Members,
    /// The partitions of the ring.
    Ring,
    /// The problems of the cluster.
    Doctor,
}

/// A health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Health {
    /// Whether this process is responsive (liveness).
    Live,
    /// Whether this node can serve requests (readiness).
    Ready,
    /// Whether this node is ready, and reaches enough replicas for the bucket policies.
    Buckets,
    /// Whether the cluster can serve requests.
    Cluster,
}

impl Route {
    /// The route of a percent-encoded path. A key may contain any bytes, and `/` and `%2F` are the
    /// same in it.
    pub(crate) fn of(path: &str) -> Result<Route, Problem> {
        let view = |view| Ok(Route::Cluster(view));
        let health = |health| Ok(Route::Health(health));
        match path {
            "/" => return Ok(Route::Front),
            "/v1/siblings" => return view(View::Siblings),
            "/v1/status" => return view(View::Status),
            "/v1/members" => return view(View::Members),
            "/v1/ring" => return view(View::Ring),
            "/v1/doctor" => return view(View::Doctor),
            "/v1/top" => return Ok(Route::Top),
            "/v1/policies" => return Ok(Route::Policies),
            "/v1/buckets" => return Ok(Route::Buckets),
            "/v1/changes" => return Ok(Route::Changes(None)),
            "/v1/access" => return Ok(Route::Access),
            "/v1/node" => return Ok(Route::Node),
            "/v1/nodes" => return Ok(Route::Nodes),
            "/v1/plan" => return Ok(Route::Plan),
            "/v1/apply" => return Ok(Route::Apply),
            "/health/live" => return health(Health::Live),
            "/health/ready" => return health(Health::Ready),
            "/health/buckets" => return health(Health::Buckets),
            "/health/cluster" => return health(Health::Cluster),
            "/metrics" => return Ok(Route::Metrics),
            "/openapi.json" => return Ok(Route::OpenApi),
            _ => {}
        }
        if let Some(rest) = path.strip_prefix("/v1/kv/") {
            return match bucket_and_key(rest) {
                Some((bucket, key)) => Ok(Route::Key(key_of(bucket, key)?)),
                None => bucket_of(rest).map(Route::Bucket),
            };
        }
        if let Some((bucket, key)) = path.strip_prefix("/v1/explain/").and_then(bucket_and_key) {
            return Ok(Route::Explain(key_of(bucket, key)?));
        }
        if let Some((bucket, key)) = path.strip_prefix("/v1/history/").and_then(bucket_and_key) {
            return Ok(Route::History(key_of(bucket, key)?));
        }
        if let Some((bucket, key)) = path.strip_prefix("/v1/snapshot/").and_then(bucket_and_key) {
            return Ok(Route::Snapshot(key_of(bucket, key)?));
        }
        if let Some((bucket, key)) = path.strip_prefix("/v1/ttl/").and_then(bucket_and_key) {
            return Ok(Route::Ttl(key_of(bucket, key)?));
        }
        if let Some((bucket, key)) = path.strip_prefix("/v1/lease/").and_then(bucket_and_key) {
            return Ok(Route::Lease(key_of(bucket, key)?));
        }
        if let Some((bucket, key)) = path.strip_prefix("/v1/type/").and_then(bucket_and_key) {
            return Ok(Route::Type(key_of(bucket, key)?));
        }
        for shape in Shape::ALL {
            if let Some((bucket, key)) = path.strip_prefix(shape.prefix()).and_then(bucket_and_key)
            {
                return Ok(Route::Typed(shape, key_of(bucket, key)?));
            }
        }
        if let Some(bucket) = path.strip_prefix("/v1/transactions/") {
            return bucket_of(bucket).map(Route::Transaction);
        }
        if let Some(bucket) = path.strip_prefix("/v1/changes/") {
            return Ok(Route::Changes(Some(bucket_of(bucket)?)));
        }
        if let Some(pattern) = path.strip_prefix("/v1/policies/") {
            return pattern_of(pattern).map(Route::Policy);
        }
        if let Some(resource) = Resource::of(path) {
            return Ok(Route::Console(resource));
        }
        Err(Problem::new(
            StatusCode::NOT_FOUND,
            "unknown_path",
            "this node has no such path",
            "GET /openapi.json lists all paths; a key is /v1/kv/BUCKET/KEY",
        ))
    }

    /// The supported methods, as the value of the header `allow`. HEAD works wherever GET does.
    pub(crate) fn allow_header(&self) -> &'static str {
        match self {
            Route::Key(_) => "GET, HEAD, PUT, PATCH, DELETE",
            Route::Lease(_) => "GET, HEAD, POST, PUT, DELETE",
            Route::Ttl(_) | Route::Policy(_) => "PUT, DELETE",
            Route::Typed(Shape::List, _) => "GET, HEAD",
            Route::Bucket(_) | Route::Typed(..) => "GET, HEAD, POST",
            Route::Plan | Route::Apply | Route::Transaction(_) => "POST",
            Route::History(_) => "GET, HEAD, POST, DELETE",
            Route::Front
            | Route::Console(_)
            | Route::Explain(_)
            | Route::Snapshot(_)
            | Route::Type(_)
            | Route::Cluster(_)
            | Route::Top
            | Route::Policies
            | Route::Buckets
            | Route::Changes(_)
            | Route::Access
            | Route::Health(_)
            | Route::Metrics
            | Route::Node
            | Route::Nodes
            | Route::OpenApi => "GET, HEAD",
        }
    }

    /// Whether the route needs no token. Probes, programs that read the API description, and
    /// clients that ask whether they need a token have none. Nor does the console's page.
    pub(crate) fn is_public(&self) -> bool {
        matches!(
            self,
            Route::Health(Health::Live | Health::Ready | Health::Buckets)
                | Route::OpenApi
                | Route::Access
                | Route::Console(_)
        )
    }

    /// Whether the route supports this method.
    pub(crate) fn allows_method(&self, method: &Method) -> bool {
        self.allow_header().split(", ").any(|allowed| allowed == method.as_str())
    }
}

/// Splits a path at the slash after its bucket. Browsers remove the segments `.` and `..`, even
/// percent-encoded ones, so such a key can only be named with `%2F` in place of that slash.
fn bucket_and_key(path: &str) -> Option<(&str, &str)> {
    path.split_once('/').or_else(|| {
        let (bucket, key) = path.rsplit_once("%2F").or_else(|| path.rsplit_once("%2f"))?;
        matches!(key, "." | "..").then_some((bucket, key))
    })
}

fn decoded(text: &str) -> Result<Vec<u8>, Problem> {
    percent::decode(text.as_bytes()).ok_or_else(|| {
        Problem::invalid("the path has a % without two hexadecimal digits", "write % as %25")
    })
}

fn bucket_of(text: &str) -> Result<String, Problem> {
    let name = String::from_utf8_lossy(&decoded(text)?).into_owned();
    // Any key shows whether the name is one.
    Key::new(&name, b"k")?;
    Ok(name)
}

fn pattern_of(text: &str) -> Result<BucketPattern, Problem> {
    let pattern = String::from_utf8_lossy(&decoded(text)?).parse();
    pattern.map_err(|why: BadPattern| Problem::invalid(why.to_string(), "correct the path"))
}

fn key_of(bucket: &str, key: &str) -> Result<Key, Problem> {
    Ok(Key::new(&bucket_of(bucket)?, &decoded(key)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(path: &str) -> Vec<u8> {
        match Route::of(path) {
            Ok(Route::Key(key)) => key.key().to_vec(),
            other => panic!("{path}: {other:?}"),
        }
    }

    #[test]
    fn keys_of_all_bytes_have_a_path() {
        assert_eq!(key("/v1/kv/b/plain"), b"plain");
        assert_eq!(key("/v1/kv/b/a/b"), key("/v1/kv/b/a%2Fb"));
        assert_eq!(key("/v1/kv/b//"), b"/");
        assert_eq!(key("/v1/kv/b/50%25%20off+"), b"50% off+");
        assert_eq!(key("/v1/kv/b/.."), b"..");
        assert_eq!(key("/v1/kv/b/%FF%00"), [255, 0]);
        assert_eq!(key("/v1/kv/b/käse"), "käse".as_bytes());
    }

    #[test]
    fn a_key_of_dots_has_a_path_that_browsers_leave_alone() {
        assert_eq!((key("/v1/kv/b%2F."), key("/v1/kv/b%2f..")), (b".".to_vec(), b"..".to_vec()));
        let dots = || Key::new("b", b"..").unwrap();
        assert_eq!(Route::of("/v1/explain/b%2F.."), Ok(Route::Explain(dots())));
        assert_eq!(Route::of("/v1/ttl/b%2F.."), Ok(Route::Ttl(dots())));
        assert!(Route::of("/v1/kv/b%2Fk").unwrap_err().message.contains("not a bucket name"));
    }

    #[test]
    fn a_path_is_a_key_a_bucket_or_unknown() {
        assert_eq!(Route::of("/v1/kv/carts"), Ok(Route::Bucket("carts".to_owned())));
        let told = |path: &str| Route::of(path).unwrap_err().message;
        assert!(told("/v1/kv/carts/").contains("the key is empty"));
        assert!(told("/v1/kv/a%2Fb/k").contains("not a bucket name"));
        assert!(told("/v1/kv/carts/100%").contains('%'));
        for unknown in ["/v1", "/v1/kv", "/v2/kv/b/k", "/status", "//", "/v1/status/", "*"] {
            assert_eq!(Route::of(unknown).unwrap_err().code, "unknown_path", "{unknown}");
        }
    }
}
