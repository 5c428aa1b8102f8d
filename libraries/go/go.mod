module example.com/sekali

go 1.19
