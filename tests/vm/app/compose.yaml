services:
  proxy:
    image: registry.test/team/nginx:1
    restart: unless-stopped
    ports:
      - "8080:80"
    volumes:
      - ./nginx.conf:/etc/nginx/nginx.conf:ro
    depends_on:
      web:
        condition: service_healthy
    healthcheck:
      test: wget -qO- http://127.0.0.1/health
      interval: 5s
      retries: 30

  web:
    image: registry.test/team/flask:1
    restart: unless-stopped
    init: true
    environment:
      DATABASE_URL: postgresql://postgres:example@db/postgres
    depends_on:
      db:
        condition: service_healthy
    healthcheck:
      test: wget -qO- http://127.0.0.1:5000/health
      interval: 5s
      retries: 30

  db:
    image: registry.test/team/postgres:1
    restart: unless-stopped
    environment:
      POSTGRES_PASSWORD: example
    volumes:
      - data:/var/lib/postgresql/data
    healthcheck:
      test: pg_isready --host 127.0.0.1
      interval: 5s
      retries: 30

volumes:
  data:
