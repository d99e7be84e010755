unix:///run/a.sock
