// This file keeps node_modules out of the parent module and its ./... pattern.
module github.com/dodona-project/dodona/host/console

go 1.27.0
