# The streaming server of a Mastodon instance.
mastodon:
  enabled: true
  envFrom: [{ secretRef: { name: mastodon-env } }]
gateway:
  ingress: { enabled: true, hosts: [social.example], preset: alb }
