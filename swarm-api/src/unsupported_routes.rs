//! Routes of Docker's API that only an engine for standalone containers could serve. The error says
//! what to do instead.

use crate::HttpError;

const IMAGES: &str = "images are not built here: build them with another engine, and load them";

/// Beginning and end of each path, and what is said about it.
const ROUTES: [(&str, &str, &str); 1] = [("/build", "", IMAGES)];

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
            ("/build", 501, "another engine"),
            ("/nowhere", 404, "page not found"),
        ] {
            let error_for = error_for(path);
            assert_eq!(error_for.status(), status, "{path}");
            assert!(error_for.to_string().contains(part), "{error_for}");
        }
    }
}
