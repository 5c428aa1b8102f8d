// These tests need a driver. As a module of their own, they keep it out of the library's go.mod.
module example.com/tests

go 1.19
