// Two callers each see that a channel is open, and close it.
package main

import (
	"os"
	"sync"
)

var (
	fixed = os.Getenv("FIXED") != ""
	quit  = make(chan struct{})
	once  sync.Once
)

func stop(panics chan<- any) {
	defer func() { panics <- recover() }()

	select { // race
	case <-quit: // race
	default: // race
		if fixed { // race
			once.Do(func() { close(quit) })
		} else {
			close(quit) // race
		}
	}
}

func main() {
	panics := make(chan any, 2)
	go stop(panics)
	go stop(panics)

	if <-panics != nil || <-panics != nil {
		panic("RACE: closed twice")
	}
}
