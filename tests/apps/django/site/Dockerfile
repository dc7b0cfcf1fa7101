FROM example/django
WORKDIR /code
COPY notes notes
ENV PYTHONPATH=/code DJANGO_SETTINGS_MODULE=notes.settings
# Each version adds a column, and Django writes its migration.
ARG V
RUN for n in $(seq "$V"); do echo "$n" >version && django-admin makemigrations notes || exit; done
