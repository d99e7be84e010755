//! Routes of Docker's API that only an engine for standalone containers could serve. The error says
//! what to do instead.

use crate::HttpError;

const SINGLE: &str = "single containers are not supported: create a service, for example with \"docker service create\"";
const TASKS: &str = "the containers here belong to tasks, and only their service changes them: see \"docker service update\", which also restarts them with --force";
const NETWORKS: &str = "a task has the networks of its service: see --network-add and --network-rm of \"docker service update\"";
const IMAGES: &str = "images are not built here: build them with another engine, and load them";

/// Beginning and end of each path, and what is said about it.
const ROUTES: [(&str, &str, &str); 10] = [
    ("/containers/create", "", SINGLE),
    ("/containers/", "/start", TASKS),
    ("/containers/", "/restart", TASKS),
    ("/containers/", "/pause", TASKS),
    ("/containers/", "/unpause", TASKS),
    ("/containers/", "/rename", TASKS),
    ("/containers/", "/update", TASKS),
    ("/networks/", "/connect", NETWORKS),
    ("/networks/", "/disconnect", NETWORKS),
    ("/build", "", IMAGES),
];

/// The response to a request for a path that does not exist here.
pub fn error_for(path: &str) -> HttpError {
    let names = |(begin, end, _): &&(&str, &str, &str)| match *end {
        "" => path == *begin,
        end => path.starts_with(begin) && path.ends_with(end),
    };
    ROUTES
        .iter()
        .find(names)
        .map_or_else(HttpError::no_route, |(_, _, text)| {
            HttpError::new(501, *text)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_for_single_containers_are_refused_with_what_to_do_instead() {
        for (path, status, part) in [
            ("/containers/create", 501, "docker service create"),
            ("/containers/web.1.x/restart", 501, "--force"),
            ("/networks/front/connect", 501, "--network-add"),
            ("/nowhere", 404, "page not found"),
        ] {
            let error_for = error_for(path);
            assert_eq!(error_for.status(), status, "{path}");
            assert!(error_for.to_string().contains(part), "{error_for}");
        }
    }
}
