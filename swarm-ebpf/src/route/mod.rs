pub(crate) mod fib;
