//! Variables in Compose files: `$NAME`, `${NAME}`, `${NAME:-default}`, `${NAME:?error}` and
//! `${NAME:+replacement}`. Without the colon, a variable that is set but empty counts as a value.
//! `$$` stands for one `$`, and so does a `$` before anything else.

use crate::compose::node::quoted;
use crate::compose::{Variables, limits};
use crate::values::input::MIB;

/// A text with its variables replaced.
pub(crate) fn substitute(text: &str, variables: &Variables) -> Result<String, String> {
    replace(text, variables, false)
}

/// In an upload, a variable that has neither a value nor a default is an error, and not empty.
pub(super) fn replace(
    text: &str,
    variables: &Variables,
    is_upload: bool,
) -> Result<String, String> {
    let mut reader = Reader {
        is_upload,
        whole: text,
        rest: text,
        variables,
        out: String::new(),
    };
    reader.text(0, true)?;
    Ok(reader.out)
}

struct Reader<'a> {
    whole: &'a str,
    rest: &'a str,
    variables: &'a Variables,
    is_upload: bool,
    out: String,
}

impl<'a> Reader<'a> {
    fn skip(&mut self, mark: char) -> bool {
        let rest = self.rest.strip_prefix(mark);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn take_until(&mut self, ends: impl Fn(char) -> bool) -> &'a str {
        let end = self.rest.find(ends).unwrap_or(self.rest.len());
        let (taken, rest) = self.rest.split_at(end);
        self.rest = rest;
        taken
    }

    fn name(&mut self) -> &'a str {
        if self.rest.starts_with(|c: char| c.is_ascii_digit()) {
            return "";
        }
        self.take_until(|c| !c.is_ascii_alphanumeric() && c != '_')
    }

    fn write(&mut self, text: &str, is_used: bool) -> Result<(), String> {
        if !is_used {
            return Ok(());
        }
        if self.out.len() + text.len() > limits::VALUE {
            let limit = limits::VALUE / MIB;
            return Err(format!("is too long: the limit is {limit} MiB"));
        }
        self.out.push_str(text);
        Ok(())
    }

    fn invalid(&self) -> String {
        format!(
            "invalid interpolation format in {}; you may need to escape any $ with another $",
            quoted(self.whole)
        )
    }

    /// Reads to the end, or within an expression to its closing brace. A default that is not used
    /// is only read.
    fn text(&mut self, depth: usize, is_used: bool) -> Result<(), String> {
        let mut braces = 0_usize;
        loop {
            let plain = self.take_until(|c| c == '$' || depth > 0 && matches!(c, '{' | '}'));
            self.write(plain, is_used)?;
            if self.skip('$') {
                self.variable(depth, is_used)?;
            } else if self.skip('{') {
                braces += 1;
                self.write("{", is_used)?;
            } else if depth == 0 {
                return Ok(());
            } else if !self.skip('}') {
                return Err(self.invalid());
            } else if braces == 0 {
                return Ok(());
            } else {
                braces -= 1;
                self.write("}", is_used)?;
            }
        }
    }

    /// Reads what follows a `$`.
    fn variable(&mut self, depth: usize, is_used: bool) -> Result<(), String> {
        if self.skip('{') {
            return self.expression(depth + 1, is_used);
        }
        let name = if self.skip('$') { "" } else { self.name() };
        match name {
            "" => self.write("$", is_used),
            name => self.write_variable(name, is_used),
        }
    }

    fn write_variable(&mut self, name: &str, is_used: bool) -> Result<(), String> {
        match self.variables.get(name) {
            None if self.is_upload && is_used => Err(super::upload::not_given(name)),
            value => self.write(value.map_or("", String::as_str), is_used),
        }
    }

    /// Reads what follows `${`.
    fn expression(&mut self, depth: usize, is_used: bool) -> Result<(), String> {
        if depth > limits::DEPTH {
            return Err(limits::too_deep("variables are"));
        }
        let name = self.name();
        if name.is_empty() {
            return Err(self.invalid());
        }
        let value = self.variables.get(name).map(String::as_str);
        if self.skip('}') {
            return self.write_variable(name, is_used);
        }
        let needs_text = self.skip(':');
        let value = value.filter(|value| !(needs_text && value.is_empty()));
        if self.skip('+') {
            return self.text(depth, is_used && value.is_some());
        }
        let is_required = self.skip('?');
        if !is_required && !self.skip('-') {
            return Err(self.invalid());
        }
        let (start, is_missing) = (self.out.len(), is_used && value.is_none());
        self.text(depth, is_missing)?;
        if is_required && is_missing {
            let why = &self.out[start..];
            return Err(format!(
                "required variable {name} is missing a value: {why}"
            ));
        }
        self.write(value.unwrap_or_default(), is_used)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replaced(text: &str) -> Result<String, String> {
        let variables = [("A", "1"), ("EMPTY", "")].map(|(k, v)| (k.to_owned(), v.to_owned()));
        substitute(text, &variables.into())
    }

    #[test]
    fn variables_have_defaults_errors_and_replacements() {
        for (text, expected) in [
            ("plain $$A", "plain $A"),
            ("$A-${A}b$NONE.", "1-1b."),
            ("${EMPTY:-x}${EMPTY-x}${NONE-y}", "xy"),
            ("${NONE:-${A:-z}${NONE:-q}}!", "1q!"),
            ("${A:+set}${NONE:+set}${EMPTY+set}", "setset"),
            ("${A?none} ${A:-${NONE:?unused}}", "1 1"),
            ("${NONE:-{{.Node.ID}}} {}}", "{{.Node.ID}} {}}"),
            ("[ $? = $1 ] $(a) $ é$", "[ $? = $1 ] $(a) $ é$"),
        ] {
            assert_eq!(replaced(text).unwrap(), expected, "{text}");
        }
        let missing = "required variable NONE is missing a value: say so";
        assert_eq!(replaced("a ${NONE:?say so}").unwrap_err(), missing);
        for text in ["a ${A", "${A!x}", "${}", "${1}", "${A:-${B}", "${A:}"] {
            let error = replaced(text).unwrap_err();
            let expected = format!("invalid interpolation format in {text:?}; you may");
            assert!(error.starts_with(&expected), "{error}");
        }
    }

    #[test]
    fn defaults_are_nested_up_to_a_limit() {
        let nested = |levels| format!("{}x{}", "${B:-".repeat(levels), "}".repeat(levels));
        assert_eq!(replaced(&nested(100)).unwrap(), "x");
        let error = "variables are nested too deeply: the limit is 100 levels";
        assert_eq!(replaced(&nested(50_000)).unwrap_err(), error);
    }

    proptest::proptest! {
        #[test]
        fn doubled_dollars_give_the_text_back(text in "[$A{}:?+é-]{0,20}") {
            drop(replaced(&text));
            assert_eq!(replaced(&text.replace('$', "$$")).unwrap(), text);
        }
    }
}
