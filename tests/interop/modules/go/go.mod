module cairn.test/modules

go 1.27.0
