import time

import django
from django.apps import apps
from django.conf import settings

django.setup()
notes = apps.get_model("notes", "Note").objects
while True:
    notes.filter(worker_version=None).update(worker_version=settings.VERSION)
    time.sleep(0.3)
