module cairn.test/modules

go 1.26.0
