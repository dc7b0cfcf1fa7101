services:
  ping:
    image: example/reaper:1
    command: api http://docker/_ping
    volumes: [/var/run/docker.sock:/var/run/docker.sock]
