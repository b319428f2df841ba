# Roles alone.
watchNamespaces: [rides, shops]
userRoles: {enabled: false}
serviceMonitor: {enabled: true}
podMonitor: {enabled: true}
prometheusRule: {enabled: true}
dashboards: {enabled: true}
networkPolicy: {enabled: true}
