tcp://[::1]:8080/path
