// A reader locks twice, and a writer may queue in between.
package main

import (
	"os"
	"sync"
)

var (
	fixed  = os.Getenv("FIXED") != ""
	lock   sync.RWMutex
	routes int
	seen   int
)

func addRoute(done chan<- bool) {
	lock.Lock() // race
	routes++
	lock.Unlock()
	done <- true
}

func countRoutes(done chan<- bool) {
	lock.RLock() // race
	if fixed {   // race
		seen = routes
	} else {
		lock.RLock() // race
		seen = routes
		lock.RUnlock()
	}
	lock.RUnlock()
	done <- true
}

func main() {
	done := make(chan bool, 2)
	go addRoute(done)
	go countRoutes(done)
	<-done
	<-done
}
